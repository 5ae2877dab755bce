//! Certificates in PEM files: how long each is valid, and what makes TLS peers refuse it.

use pactum_access::identities::{Holder, name};
use rustls::RootCertStore;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, TrustAnchor};
use x509_cert::certificate::Version;
use x509_cert::der::Decode as _;
use x509_cert::ext::pkix::name::GeneralName;
use x509_cert::ext::pkix::{BasicConstraints, SubjectAltName};

/// A certificate.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Certificate {
    /// Its subject, in readable form.
    pub subject: String,
    /// Start of validity, in seconds since 1970.
    pub begins: i64,
    /// End of validity, in seconds since 1970.
    pub ends: i64,
    /// End of validity, in readable form.
    pub until: String,
    /// Whether its version is 1 or 2. Those have no extensions.
    pub is_old: bool,
    /// Whether it is marked as a certificate authority.
    pub is_authority: bool,
}

/// Reads whose client certificate this is.
pub(crate) fn holder(certificate: &[u8]) -> Holder {
    let unreadable = |error: &dyn std::fmt::Display| Holder {
        names: Err(format!("the client certificate cannot be read: {error}")),
        until: 0,
    };
    let certificate = match x509_cert::Certificate::from_der(certificate) {
        Ok(certificate) => certificate,
        Err(error) => return unreadable(&error),
    };
    let certificate = certificate.tbs_certificate();
    let names = match certificate.get_extension::<SubjectAltName>() {
        Ok(names) => names.map_or_default(|(_, SubjectAltName(names))| names),
        Err(error) => return unreadable(&error),
    };
    let (mut uris, mut dns_names) = (Vec::new(), Vec::new());
    for name in &names {
        if let GeneralName::UniformResourceIdentifier(uri) = name {
            uris.push(uri.as_str());
        } else if let GeneralName::DnsName(name) = name {
            dns_names.push(name.as_str());
        }
    }
    let until = certificate.validity().not_after.to_unix_duration().as_secs().cast_signed();
    Holder { names: name::all_of_certificate(uris, dns_names), until }
}

/// How a certificate is used.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Purpose {
    /// A process presents it to its peers.
    Shown,
    /// It signs other certificates.
    Authority,
}

/// Something that is wrong with a certificate, or soon will be.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Problem {
    /// Whether connections fail because of it, now or within days.
    pub is_bad: bool,
    /// The problem, in readable form.
    pub found: String,
    /// What to do.
    pub remedy: &'static str,
}

const DAY: i64 = 24 * 60 * 60;

/// Fewer days left than this gives a warning. A month is enough for most people to renew.
const DAYS_WARN: i64 = 30;

/// Fewer days left than this is an error.
const DAYS_BAD: i64 = 7;

/// The remedy for a certificate whose form TLS clients refuse.
pub const FORM_REMEDY: &str = "make one as shown under \"Certificates\" in docs/operations/operations.md: version 3, with \
                               basicConstraints = CA:FALSE and the host in subjectAltName, signed by an authority of its own";

/// The time, in seconds since 1970.
pub(crate) fn now() -> i64 {
    let now = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH).unwrap_or_default();
    i64::try_from(now.as_secs()).unwrap_or(i64::MAX)
}

/// Reads the certificates of a PEM file, in order. Keys in the same file are skipped.
///
/// # Errors
/// The file has no certificate, or one that cannot be read. The text says why.
pub fn read(pem: &str) -> Result<Vec<Certificate>, String> {
    let mut found = Vec::new();
    for block in CertificateDer::pem_slice_iter(pem.as_bytes()) {
        let block = block.map_err(|error| format!("it is not PEM: {error}"))?;
        let certificate = x509_cert::Certificate::from_der(&block)
            .map_err(|error| format!("a certificate in it cannot be read: {error}"))?;
        found.push(Certificate::new(&certificate));
    }
    if found.is_empty() {
        return Err("there is no certificate in it (PEM: -----BEGIN CERTIFICATE-----)".to_owned());
    }
    Ok(found)
}

/// The certificates in these PEM files that have signed one in `own`. An authority that signs only clients is left out,
/// so that a client cannot pose as a coordinator.
pub(crate) fn authorities(own: &str, others: Option<&str>) -> Vec<TrustAnchor<'static>> {
    let all = |pem: &str| {
        let blocks = CertificateDer::pem_slice_iter(pem.as_bytes()).flatten();
        blocks
            .filter_map(|block| Some((x509_cert::Certificate::from_der(&block).ok()?, block)))
            .collect::<Vec<_>>()
    };
    let own = all(own);
    let mut roots = RootCertStore::empty();
    for (candidate, block) in own.iter().chain(&all(others.unwrap_or_default())) {
        let subject = candidate.tbs_certificate().subject();
        if own.iter().any(|(signed, _)| signed.tbs_certificate().issuer() == subject) {
            roots.add_parsable_certificates([block.clone()]);
        }
    }
    roots.roots
}

impl Certificate {
    fn new(from: &x509_cert::Certificate) -> Self {
        let from = from.tbs_certificate();
        let validity = from.validity();
        let seconds = |time: x509_cert::time::Time| time.to_unix_duration().as_secs().cast_signed();
        let constraints = from.get_extension::<BasicConstraints>();
        Self {
            subject: from.subject().to_string(),
            begins: seconds(validity.not_before),
            ends: seconds(validity.not_after),
            until: validity.not_after.to_string(),
            is_old: from.version() != Version::V3,
            is_authority: constraints.is_ok_and(|found| found.is_some_and(|(_, found)| found.ca)),
        }
    }

    /// What is wrong with it at `now`, in seconds since 1970.
    pub fn problem(&self, purpose: Purpose, now: i64) -> Option<Problem> {
        let Self { subject, until, .. } = self;
        let days = (self.ends - now).div_euclid(DAY);
        let (is_bad, found, remedy) = if self.is_old && purpose == Purpose::Shown {
            (true, format!("{subject} is an X.509 v1 certificate, which TLS clients refuse"), FORM_REMEDY)
        } else if self.is_authority && purpose == Purpose::Shown {
            (
                true,
                format!(
                    "{subject} is an authority's own certificate, which TLS clients refuse from a server"
                ),
                FORM_REMEDY,
            )
        } else if now < self.begins {
            (true, format!("{subject} is not valid yet"), "check the clock, and the file")
        } else if now > self.ends {
            (
                true,
                format!("{subject} has expired: it was valid until {until}"),
                "renew it; a coordinator reads the file again by itself",
            )
        } else if days < DAYS_WARN {
            (
                days < DAYS_BAD,
                format!("{subject} expires in {days} days: it is valid until {until}"),
                "renew it; a coordinator reads the file again by itself",
            )
        } else {
            return None;
        };
        Some(Problem { is_bad, found, remedy })
    }
}
