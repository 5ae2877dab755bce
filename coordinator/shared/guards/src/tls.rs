//! How much protection an address asks for. Connections get it, or the address is refused.
//!
//! sqlx knows only a few of libpq's parameters, has no channel binding, and trusts the public authorities beside those in
//! `sslrootcert`. Anybody can get a public certificate for a name of their own. So a certificate that is checked at all is
//! always checked together with the host's name. Unlike with libpq, a public certificate for that name still passes.

use std::collections::BTreeMap;
use std::path::PathBuf;

use sqlx::postgres::{PgConnectOptions, PgSslMode};

/// The parameters that are read here, by their [`plain`] names, and the variables that stand in for them.
const PARAMETERS: [(&str, &str); 12] = [
    ("sslmode", "PGSSLMODE"),
    ("sslrootcert", "PGSSLROOTCERT"),
    ("channelbinding", "PGCHANNELBINDING"),
    ("sslnegotiation", "PGSSLNEGOTIATION"),
    ("sslcrl", "PGSSLCRL"),
    ("sslcrldir", "PGSSLCRLDIR"),
    ("sslminprotocolversion", "PGSSLMINPROTOCOLVERSION"),
    ("sslcertmode", "PGSSLCERTMODE"),
    ("gssencmode", "PGGSSENCMODE"),
    ("requireauth", "PGREQUIREAUTH"),
    ("requirepeer", "PGREQUIREPEER"),
    ("service", "PGSERVICE"),
];

/// Parameters for TLS that demand nothing of the server.
const HARMLESS: [&str; 8] = [
    "gsslib",
    "sslcert",
    "sslkey",
    "sslpassword",
    "sslsni",
    "sslcompression",
    "sslkeylogfile",
    "sslmaxprotocolversion",
];

/// What cannot be enforced: a parameter, its values that demand nothing more, and its name in a refusal.
const UNSUPPORTED: [(&str, &[&str], &str); 9] = [
    ("channelbinding", &["disable", "prefer", "require"], "an unknown value of channel_binding"),
    ("sslnegotiation", &["postgres", "direct"], "an unknown value of sslnegotiation"),
    ("sslcrl", &[], "sslcrl"),
    ("sslcrldir", &[], "sslcrldir"),
    ("sslminprotocolversion", &["tlsv1", "tlsv1.1", "tlsv1.2"], "ssl_min_protocol_version above TLSv1.2"),
    ("sslcertmode", &["allow", "disable"], "sslcertmode"),
    ("gssencmode", &["disable", "prefer"], "gssencmode"),
    ("requireauth", &[], "require_auth"),
    ("requirepeer", &[], "requirepeer"),
];

/// An address asks for protection that cannot be given. The text repeats nothing of the address.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("an address with {demand}, which Pactum cannot enforce")]
pub struct Unsupported {
    demand: &'static str,
    /// Names an address that works.
    pub remedy: &'static str,
}

impl Unsupported {
    fn postgres(demand: &'static str) -> Self {
        let remedy = "remove that, also from the PG… variables, and let the server prove who it is: \
             postgres://user:password@host:5432/database?sslmode=verify-full&sslrootcert=ca.pem";
        Self { demand, remedy }
    }
}

/// Without case and separators, in which drivers differ: `sslmode`, `ssl-mode`, `sslMode`.
pub(crate) fn plain(name: &str) -> String {
    name.chars().filter(char::is_ascii_alphanumeric).map(|letter| letter.to_ascii_lowercase()).collect()
}

/// The [`plain`] name and the value of `name=value`, if it may ask for protection.
fn demand(pair: &str) -> Option<(String, String)> {
    let (name, value) = crate::parameters::pair(pair);
    let is_of_server = name.starts_with("options");
    let name = plain(&name);
    let is_about_tls = (name.contains("ssl") || name.starts_with("tls")) && !HARMLESS.contains(&&*name);
    (is_about_tls && !is_of_server || is_read(&name)).then_some((name, value))
}

/// Whether a demand has become a part of this parameter's value, as after a second `?`.
fn hides_demand(pair: &str) -> bool {
    pair.split(['?', ';', ',', '#']).skip(1).any(|piece| piece.contains('=') && demand(piece).is_some())
}

/// Whether an address without this parameter could get less protection, or escape a refusal.
pub(crate) fn matters(pair: &str) -> bool {
    demand(pair).is_some() || hides_demand(pair)
}

fn is_read(name: &str) -> bool {
    PARAMETERS.iter().any(|(known, _)| *known == name)
}

/// As for libpq, a `#` does not end the parameters.
///
/// # Errors
/// A demand has become a part of another parameter's value.
fn pairs(address: &str) -> Result<impl Iterator<Item = &str>, Unsupported> {
    let pairs = address.trim().split_once('?').unwrap_or_default().1.split('&');
    if pairs.clone().any(hides_demand) {
        let remedy = "write ? before the first parameter, and & before each other one";
        return Err(Unsupported { demand: "a parameter for TLS inside another one", remedy });
    }
    Ok(pairs)
}

fn is_off(value: &str) -> bool {
    ["0", "false", "off", "disable"].contains(&&*value.to_ascii_lowercase())
}

/// What an address and the environment ask for, by the names in [`PARAMETERS`].
fn asked(address: &str) -> Result<BTreeMap<String, String>, Unsupported> {
    let (mut asked, mut requires) = (BTreeMap::new(), false);
    for (name, value) in pairs(address)?.filter_map(demand) {
        match (&*name, &*value) {
            ("ssl" | "requiressl", "1" | "true" | "require") => requires = true,
            ("ssl" | "requiressl", value) if is_off(value) => {}
            ("sslca", _) => drop(asked.insert("sslrootcert".into(), value)),
            (known, _) if is_read(known) => drop(asked.insert(name, value)),
            _ => return Err(Unsupported::postgres("an unknown parameter for TLS")),
        }
    }
    let has_mode = requires || asked.contains_key("sslmode");
    for (name, variable) in PARAMETERS {
        if let Ok(value) = std::env::var(variable) {
            asked.entry(name.into()).or_insert(value);
        }
    }
    asked.retain(|name, value| !value.is_empty() || name == "sslmode" && has_mode);
    let is_complete = has_mode
        && asked.get("sslmode").is_some_and(|mode| mode == "disable" || asked.contains_key("sslrootcert"));
    if asked.contains_key("service") && !is_complete {
        return Err(Unsupported::postgres("the TLS settings of a service file"));
    }
    requires |=
        !asked.contains_key("sslmode") && std::env::var("PGREQUIRESSL").is_ok_and(|on| on.starts_with('1'));
    requires |= asked.get("sslnegotiation").is_some_and(|how| how.eq_ignore_ascii_case("direct"));
    if requires && !asked.get("sslmode").is_some_and(|mode| plain(mode).starts_with("verify")) {
        asked.insert("sslmode".into(), "require".into());
    }
    Ok(asked)
}

/// A file that libpq uses without being told, if it exists.
fn default_file(name: &str) -> Option<PathBuf> {
    Some(std::env::home_dir()?.join(".postgresql").join(name)).filter(|path| path.exists())
}

/// sqlx also takes certificates in place of their file's name.
pub fn is_pem(root: &str) -> bool {
    root.trim_start().starts_with("-----BEGIN")
}

/// How connections to PostgreSQL are protected.
#[derive(Clone, Debug)]
pub struct Protection {
    /// Never `VerifyCa`.
    pub mode: PgSslMode,
    /// The file of the authorities for `VerifyFull`. Without one, they are the public ones.
    pub authorities: Option<PathBuf>,
}

impl Protection {
    /// Reads an address, libpq's environment variables, and looks for its files in `~/.postgresql`.
    ///
    /// # Errors
    /// They ask for more than can be given, or contradict each other.
    pub fn of(address: &str) -> Result<Self, Unsupported> {
        let (asked, refused) = (asked(address)?, Unsupported::postgres);
        let word = |name: &str| asked.get(name).map(|value| value.to_ascii_lowercase());
        for (name, harmless, demand) in UNSUPPORTED {
            if word(name).is_some_and(|value| !harmless.contains(&&*value)) {
                return Err(refused(demand));
            }
        }
        let mode = word("sslmode").map_or(Some(PgSslMode::Prefer), |mode| mode.parse().ok());
        let mode = mode.ok_or(refused("an unknown value of sslmode"))?;
        let root = asked.get("sslrootcert").map(String::as_str);
        let own = match root {
            Some("system") => None,
            Some(file) => Some(PathBuf::from(file)),
            None => default_file("root.crt"),
        };
        // Channel binding shows that there is no man in the middle. So does a verified certificate.
        let must_verify =
            root == Some("system") || word("channelbinding").is_some_and(|how| how == "require");
        let verifies = match mode {
            PgSslMode::Disable if must_verify => {
                return Err(refused("sslmode=disable beside channel_binding=require or sslrootcert=system"));
            }
            PgSslMode::Disable | PgSslMode::Allow | PgSslMode::Prefer => must_verify,
            PgSslMode::Require => must_verify || own.is_some(),
            PgSslMode::VerifyCa | PgSslMode::VerifyFull => true,
        };
        if !verifies {
            return Ok(Self { mode, authorities: None });
        }
        // libpq would verify nothing then, and say nothing.
        let is_missing = |file: &PathBuf| !file.exists() && !root.is_some_and(is_pem);
        if matches!(mode, PgSslMode::Require) && own.as_ref().is_some_and(is_missing) {
            let remedy = "correct its path, which is relative to the working directory";
            return Err(Unsupported { demand: "an sslrootcert whose file is missing", remedy });
        }
        if own.is_some() && default_file("root.crl").is_some() {
            return Err(refused("the revocation list ~/.postgresql/root.crl"));
        }
        let authorities = own.or_else(|| must_verify.then(openssl_probe::probe)?.cert_file);
        Ok(Self { mode: PgSslMode::VerifyFull, authorities })
    }

    /// The variables that give a program of libpq this protection, whatever its environment and its version.
    pub(crate) fn variables(&self) -> [(&'static str, String); 3] {
        let (mode, authorities) = match self.mode {
            PgSslMode::Disable => ("disable", None),
            PgSslMode::Allow => ("allow", None),
            PgSslMode::Prefer => ("prefer", None),
            PgSslMode::Require => ("require", None),
            // libpq has no list of the public authorities.
            PgSslMode::VerifyCa | PgSslMode::VerifyFull => {
                ("verify-full", self.authorities.clone().or_else(|| openssl_probe::probe().cert_file))
            }
        };
        // A file that cannot exist. Under `prefer`, libpq would go on in plain text if a file did not fit the server.
        let authorities =
            authorities.map_or(String::from("/dev/null/none"), |file| file.display().to_string());
        // libpq would choose GSSAPI before TLS.
        [("PGSSLMODE", mode.into()), ("PGSSLROOTCERT", authorities), ("PGGSSENCMODE", "disable".into())]
    }

    pub(crate) fn apply(self, options: PgConnectOptions) -> PgConnectOptions {
        let options = options.ssl_mode(self.mode);
        match self.authorities {
            Some(pem) if pem.to_str().is_some_and(is_pem) => {
                options.ssl_root_cert_from_pem(pem.into_os_string().into_encoded_bytes())
            }
            Some(file) => options.ssl_root_cert(file),
            None => options,
        }
    }
}

/// What to do about an error with this text, if it is one that libpq may not have had with the same address.
pub fn remedy(error: &str) -> Option<&'static str> {
    if error.contains("certificate not valid for name") {
        Some(
            "a certificate is always verified with its name; if that is not in DNS, write \
             postgres://user:password@NAME/database?hostaddr=IP&sslmode=verify-full&sslrootcert=ca.pem",
        )
    } else {
        (error.contains("UnknownIssuer") || error.contains("BadSignature")).then_some(
            "name the authority of the server's certificate, also for channel_binding=require: \
             postgres://user:password@host/database?sslmode=verify-full&sslrootcert=ca.pem",
        )
    }
}

/// Whether an address of MySQL asks for a verified certificate. As for MySQL's client, `ssl-ca` without `ssl-mode` does.
///
/// # Errors
/// It has a parameter for TLS that sqlx would ignore.
pub fn mysql_verifies(address: &str) -> Result<bool, Unsupported> {
    let (mut verifies, mut has_authority) = (None, false);
    for pair in pairs(address)? {
        let Some((_, value)) = demand(pair) else { continue };
        match pair.split_once('=').unwrap_or_default().0 {
            "sslmode" | "ssl-mode" => verifies = Some(plain(&value).starts_with("verify")),
            "sslca" | "ssl-ca" => has_authority = true,
            name if name == "tls-sni-servername" || is_off(&value) => {}
            _ => {
                let remedy = "write it like mysql://user:password@host/database?ssl-mode=verify_identity&ssl-ca=ca.pem";
                return Err(Unsupported { demand: "an unknown parameter for TLS", remedy });
            }
        }
    }
    Ok(verifies.unwrap_or(has_authority))
}
