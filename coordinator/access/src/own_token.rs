//! The token of a server's own user. Without a file of identities, anyone on the machine may look, but an action needs this token.
//!
//! A server draws it at each start, and writes it to a file that only its user can read. The file's name is the admin address,
//! so the command finds it without a setting. Its folder does not depend on the environment, which differs between a service and
//! a shell. The server keeps the file locked, so that the token of a killed server is not sent to the port's next owner.

use std::fs::{self, DirBuilder, File, OpenOptions};
use std::io::{self, Write as _};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
#[cfg(unix)]
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};

use parking_lot::Mutex;

use crate::sessions::Secret;

/// The folder of the packaged services, which have a `/tmp` of their own. There, root finds their tokens too.
const OF_SERVICES: &str = "/run/pactum";

/// A token, and its file while it lives.
#[derive(Debug)]
pub struct OwnToken {
    secret: Secret,
    address: SocketAddr,
    locked: Mutex<Option<File>>,
}

impl OwnToken {
    /// Draws the token of this admin address. It has no file before [`store`](Self::store).
    pub fn draw(address: SocketAddr) -> Self {
        Self { secret: Secret::draw(), address, locked: Mutex::default() }
    }

    /// The token itself.
    pub fn reveal(&self) -> &str {
        self.secret.as_str()
    }

    /// Writes the file. Repeat it now and then, because some systems delete old temporary files.
    ///
    /// # Errors
    /// The folder cannot be written, or belongs to another user.
    pub fn store(&self) -> io::Result<()> {
        let [of_services, of_user] = folders();
        let folder = if is_own(&of_services) { of_services } else { of_user };
        let (mut builder, mut options) = (DirBuilder::new(), OpenOptions::new());
        #[cfg(unix)]
        let (builder, options) = (builder.mode(0o700), options.mode(0o600));
        builder.recursive(true).create(&folder)?;
        if !is_own(&folder) {
            return Err(io::Error::other(format!("other users can write to {}", folder.display())));
        }
        let path = file(&folder, self.address);
        let new = path.with_extension("new");
        let mut file = options.write(true).create(true).truncate(true).open(&new)?;
        writeln!(file, "{}", self.reveal())?;
        file.lock_shared()?;
        fs::rename(new, path)?;
        *self.locked.lock() = Some(file);
        Ok(())
    }
}

impl Drop for OwnToken {
    fn drop(&mut self) {
        // A successor may have the address already.
        if read(self.address).is_some_and(|stored| stored == self.reveal()) {
            for folder in folders() {
                drop(fs::remove_file(file(&folder, self.address)));
            }
        }
    }
}

/// The token of the server at this loopback host and port, if this user may read it.
pub fn find(host: &str, port: u16) -> Option<String> {
    let addresses = match host.trim_matches(['[', ']']) {
        "localhost" => vec![IpAddr::from(Ipv4Addr::LOCALHOST), Ipv6Addr::LOCALHOST.into()],
        host => Vec::from_iter(host.parse().ok()),
    };
    addresses.into_iter().filter(IpAddr::is_loopback).find_map(|ip| read((ip, port).into()))
}

/// The link that logs a browser in at this admin URL.
pub fn login_link(url: &str, token: &str) -> String {
    format!("{}/login?token={token}", url.trim_end_matches('/'))
}

fn read(address: SocketAddr) -> Option<String> {
    let [of_services, of_user] = folders();
    let trusted = [Some(of_services), Some(of_user).filter(|folder| is_own(folder))];
    let mut files =
        trusted.into_iter().flatten().filter_map(|folder| File::open(file(&folder, address)).ok());
    let text = io::read_to_string(files.find(|file| file.try_lock().is_err())?).ok()?;
    Secret::from_text(text.trim()).map(|secret| secret.as_str().to_owned())
}

fn file(folder: &Path, address: SocketAddr) -> PathBuf {
    folder.join(format!("{}-{}.token", address.ip().to_string().replace(':', "_"), address.port()))
}

fn folders() -> [PathBuf; 2] {
    let of_user = cfg_select! {
        unix => format!("/tmp/pactum-{}", rustix::process::geteuid().as_raw()).into(),
        _ => std::env::temp_dir().join("pactum"),
    };
    [OF_SERVICES.into(), of_user]
}

/// Whether it is a folder, and no link, in which only this user can make files. Windows has a temporary folder for each user.
fn is_own(folder: &Path) -> bool {
    fs::symlink_metadata(folder).is_ok_and(|found| {
        #[cfg(unix)]
        if found.uid() != rustix::process::geteuid().as_raw() || found.mode() & 0o022 != 0 {
            return false;
        }
        found.is_dir()
    })
}

#[cfg(all(test, unix))]
mod tests {
    use super::*;

    #[test]
    fn a_token_is_own_and_lasts_as_long_as_its_server() {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap();
        let (first, second) = (OwnToken::draw(address), OwnToken::draw(address));
        first.store().unwrap();
        assert_eq!(find("localhost", address.port()).as_deref(), Some(first.reveal()));
        assert_eq!(find("example.org", address.port()), None);
        let path = folders().map(|folder| file(&folder, address)).into_iter().find(|path| path.exists());
        assert_eq!(path.unwrap().metadata().unwrap().mode() & 0o777, 0o600);

        second.store().unwrap();
        drop(first);
        assert_eq!(find("127.0.0.1", address.port()).as_deref(), Some(second.reveal()));
        drop(second);
        assert_eq!(find("127.0.0.1", address.port()), None);
    }

    #[test]
    fn the_token_of_a_killed_server_is_not_found() {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap();
        let token = OwnToken::draw(address);
        token.store().unwrap();
        token.locked.lock().take();
        assert_eq!(find("127.0.0.1", address.port()), None);
        token.store().unwrap();
        assert!(find("127.0.0.1", address.port()).is_some());
    }

    #[test]
    fn a_folder_that_others_can_write_is_not_used() {
        use std::os::unix::fs::PermissionsExt as _;
        let folder = tempfile::tempdir().unwrap();
        for (mode, expected) in [(0o700, true), (0o755, true), (0o770, false), (0o777, false)] {
            fs::set_permissions(&folder, fs::Permissions::from_mode(mode)).unwrap();
            assert_eq!(is_own(folder.path()), expected, "{mode:o}");
        }
    }
}
