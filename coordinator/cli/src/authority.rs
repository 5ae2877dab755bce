//! A small certificate authority in a directory, for trying out TLS and for the demo. A real deployment has its own.
//!
//! `ca.pem` and `ca.key` are the authority. Each certificate has a `.pem` and a `.key` beside it.

use std::io::{self, Write as _};
use std::path::{Path, PathBuf};

use jiff::{ToSpan as _, ZonedDateTime};
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer,
    KeyPair, KeyUsagePurpose, SanType,
};

use sha2::{Digest as _, Sha256};

use crate::exit::Exit;
use crate::failure::Failure;

/// How long certificates are valid, in days.
pub(crate) const VALID_DAYS: i32 = 365;

/// Who presents a certificate.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Of {
    Server,
    Client,
}

/// The authority of a directory.
pub(crate) struct Authority {
    directory: PathBuf,
    issuer: Issuer<'static, KeyPair>,
}

/// A certificate and its key, in PEM files.
#[derive(Clone, Debug)]
pub(crate) struct Issued {
    pub(crate) certificate: PathBuf,
    pub(crate) key: PathBuf,
}

impl Authority {
    /// Opens the authority of a directory, or makes one.
    pub(crate) fn open_or_create(directory: &Path) -> Result<Self, Failure> {
        let (pem, key_file) = (directory.join("ca.pem"), directory.join("ca.key"));
        let mut params = params(Vec::new())?;
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        let key = if key_file.exists() && pem.exists() {
            let text =
                std::fs::read_to_string(&key_file).map_err(|error| cannot("read", &key_file, &error))?;
            KeyPair::from_pem(&text).map_err(|error| {
                Failure::usage(format!("{} is not a key that `pactum ca` made", key_file.display()))
                    .because(&error)
            })?
        } else {
            std::fs::create_dir_all(directory).map_err(|error| cannot("create", directory, &error))?;
            let key = KeyPair::generate().map_err(|error| not_made(&error))?;
            name(&mut params, &key);
            let own = params.self_signed(&key).map_err(|error| not_made(&error))?;
            write(&key_file, &key.serialize_pem())?;
            write(&pem, &own.pem())?;
            key
        };
        name(&mut params, &key);
        Ok(Self { directory: directory.to_owned(), issuer: Issuer::new(params, key) })
    }

    /// The file with the authority's certificate.
    pub(crate) fn certificate(&self) -> PathBuf {
        self.directory.join("ca.pem")
    }

    /// Makes a certificate for these names: hosts, addresses or one SPIFFE id. Replaces an older one of the same file
    /// name.
    pub(crate) fn issue(&self, file: &str, names: &[String], of: Of) -> Result<Issued, Failure> {
        let mut params = params(names.to_vec())?;
        // The names count. This one is for people.
        params.distinguished_name.push(DnType::CommonName, file);
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages = vec![match of {
            Of::Server => ExtendedKeyUsagePurpose::ServerAuth,
            Of::Client => ExtendedKeyUsagePurpose::ClientAuth,
        }];
        params.use_authority_key_identifier_extension = true;
        let key = KeyPair::generate().map_err(|error| not_made(&error))?;
        let certificate = params.signed_by(&key, &self.issuer).map_err(|error| not_made(&error))?;
        let at = |ending| self.directory.join(format!("{file}.{ending}"));
        let issued = Issued { certificate: at("pem"), key: at("key") };
        write(&issued.key, &key.serialize_pem())?;
        write(&issued.certificate, &certificate.pem())?;
        Ok(issued)
    }
}

/// Each authority has a name of its own, so that peers can tell one from another.
fn name(params: &mut CertificateParams, key: &KeyPair) {
    let digest = Sha256::digest(key.public_key_raw());
    let name = format!("Pactum trial authority {}", hex::encode(&digest[..3]));
    params.distinguished_name = DistinguishedName::new();
    params.distinguished_name.push(DnType::CommonName, name);
}

fn params(names: Vec<String>) -> Result<CertificateParams, Failure> {
    let (uris, hosts): (Vec<_>, Vec<_>) = names.into_iter().partition(|name| name.contains("://"));
    let mut params = CertificateParams::new(hosts).map_err(|error| not_made(&error))?;
    for uri in uris {
        params.subject_alt_names.push(SanType::URI(uri.try_into().map_err(|error| not_made(&error))?));
    }
    let day = |moment: &ZonedDateTime| {
        let (year, month, day) = (moment.year(), moment.month(), moment.day());
        rcgen::date_time_ymd(year.into(), month.unsigned_abs(), day.unsigned_abs())
    };
    // A day earlier, because other machines' clocks may be behind.
    let now = ZonedDateTime::now();
    params.not_before = day(&now.saturating_sub(1.day()));
    params.not_after = day(&now.saturating_add(VALID_DAYS.days()));
    params.distinguished_name = DistinguishedName::new();
    Ok(params)
}

/// Replaces a file, which only its owner can read.
fn write(path: &Path, text: &str) -> Result<(), Failure> {
    let directory = path.parent().unwrap_or(Path::new("."));
    let written = || -> io::Result<()> {
        // It has mode 0600 from the start.
        let mut new = tempfile::NamedTempFile::new_in(directory)?;
        new.write_all(text.as_bytes())?;
        new.as_file().sync_all()?;
        new.persist(path)?;
        Ok(())
    };
    written().map_err(|error| cannot("write", path, &error))
}

fn cannot(what: &str, path: &Path, error: &io::Error) -> Failure {
    Failure::new(Exit::Failed, format!("cannot {what} {}", path.display())).because(error)
}

fn not_made(error: &rcgen::Error) -> Failure {
    Failure::usage("the certificate cannot be made").because(error)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_authority_is_opened_again_and_signs_with_the_same_key() {
        let directory = tempfile::tempdir().unwrap();
        let place = directory.path().join("certs");
        let one = Authority::open_or_create(&place).unwrap();
        let own = std::fs::read(one.certificate()).unwrap();
        let other = Authority::open_or_create(&place).unwrap();
        assert_eq!(std::fs::read(other.certificate()).unwrap(), own);
        let issued = other.issue("shop", &["spiffe://example.org/shop".into()], Of::Client).unwrap();
        let pem = std::fs::read_to_string(&issued.certificate).unwrap();
        let certificate = pactum_coordinator::certificate::read(&pem).unwrap().remove(0);
        assert!(!certificate.is_authority && !certificate.is_old);
        let days = (certificate.ends - certificate.begins) / 86_400;
        assert_eq!(days, i64::from(VALID_DAYS) + 1);
    }
}
