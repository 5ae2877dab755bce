//! PostgreSQL's password file. sqlx reads it only for one host, and knows no parameter for its path.

use std::path::{Path, PathBuf};

use sqlx::postgres::PgConnectOptions;

/// The password of the first line that fits, in this file or the usual one.
pub(crate) fn password(file: Option<&str>, options: &PgConnectOptions) -> Option<String> {
    let path = file.map(PathBuf::from).or_else(usual).filter(|path| is_private(path))?;
    let (host, port, user) = (options.get_host(), options.get_port().to_string(), options.get_username());
    let wanted = [host, &port, options.get_database().unwrap_or(user), user];
    String::from_utf8_lossy(&std::fs::read(path).ok()?).lines().find_map(|line| {
        let mut fields = fields(line);
        if fields[0] == "localhost" && host.starts_with('/') {
            host.clone_into(&mut fields[0]);
        }
        let fits = fields.iter().zip(wanted).all(|(field, wanted)| field == "*" || field == wanted);
        fields.into_iter().nth(wanted.len()).filter(|_| fits)
    })
}

fn usual() -> Option<PathBuf> {
    if cfg!(windows) {
        return Some(Path::new(&std::env::var_os("APPDATA")?).join("postgresql/pgpass.conf"));
    }
    Some(std::env::home_dir()?.join(".pgpass"))
}

fn is_private(path: &Path) -> bool {
    #[cfg(unix)]
    if path.metadata().is_ok_and(|file| std::os::unix::fs::MetadataExt::mode(&file) & 0o077 != 0) {
        static WARNED: std::sync::Once = std::sync::Once::new();
        WARNED.call_once(|| tracing::warn!(path = %path.display(), "the password file is ignored, since others have access to it"));
        return false;
    }
    path.is_file()
}

/// Splits at each `:` without a backslash before it. There is at least one field.
fn fields(line: &str) -> Vec<String> {
    let (mut fields, mut field, mut letters) = (Vec::new(), String::new(), line.chars());
    while let Some(letter) = letters.next() {
        match letter {
            ':' => fields.push(std::mem::take(&mut field)),
            '\\' => field.push(letters.next().unwrap_or(letter)),
            _ => field.push(letter),
        }
    }
    fields.push(field);
    fields
}
