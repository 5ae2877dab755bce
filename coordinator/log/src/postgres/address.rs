//! Converts the address of a PostgreSQL database into connection options.
//!
//! Used for every address that Pactum reads as text: the log's, and those of databases that the command connects to. An
//! address may contain a password, so errors never repeat any part of it.

use std::net::Ipv6Addr;

use sqlx::postgres::PgConnectOptions;
use url::Url;

use super::parameters;

/// An address that cannot be used. The error text repeats nothing of the address.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "the database's address cannot be read: {problem}; write it like postgres://user:password@host:5432/database, with %40 for an @ in the password"
)]
pub struct AddressError {
    problem: String,
}

/// Reads `postgres://user:password@host:port/database?sslmode=…`, with one host. Does not connect.
///
/// # Errors
/// The address is malformed.
pub fn connect_options(address: &str) -> Result<PgConnectOptions, AddressError> {
    let refused = |problem: &str| AddressError { problem: problem.to_owned() };
    // These errors have fixed texts, without any part of the address.
    let url = Url::parse(address).map_err(|error| refused(&error.to_string()))?;
    if !matches!(url.scheme(), "postgres" | "postgresql") {
        return Err(refused("it does not begin with postgres://"));
    }
    let (address, unknown) = parameters::known(address);
    for parameter in unknown {
        tracing::warn!(parameter, "a parameter of a database's address is not known and is ignored");
    }
    // These errors may repeat a value from the address, so their text is dropped.
    let options: PgConnectOptions = address
        .parse()
        .map_err(|_may_hold_a_secret: sqlx::Error| refused("a parameter after the ? is not valid"))?;
    // sqlx keeps the brackets of an IPv6 address, but they are not part of the host name.
    let unbracketed = options.get_host().strip_prefix('[').and_then(|host| host.strip_suffix(']'));
    let options = match unbracketed.filter(|host| host.parse::<Ipv6Addr>().is_ok()).map(str::to_owned) {
        Some(host) => options.host(&host),
        None => options,
    };
    // PgBouncer refuses this startup parameter by default. Supported servers (14 or newer) print floating-point numbers
    // exactly without it.
    Ok(options.extra_float_digits(None))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_ipv6_address_is_a_host_without_its_brackets() {
        let host = |address: &str| connect_options(address).unwrap().get_host().to_owned();
        assert_eq!(host("postgres://u@[::1]:5432/db"), "::1");
        assert_eq!(host("postgresql://u:p@[2001:db8::7]/db?sslmode=require"), "2001:db8::7");
        assert_eq!(host("postgres://u@127.0.0.1:5432/db"), "127.0.0.1");
        assert_eq!(host("postgres://u@db.example/db"), "db.example");
    }

    #[test]
    fn an_error_repeats_nothing_of_the_address() {
        let malformed = [
            "host=db.example user=u password=secret",
            "postgres://u:secret@host:port/db",
            "postgres://u:se/secret@host/db",
            "postgres://u:secret@host/db?sslmode=secret",
            "postgres://u:secret@host/db?port=secret",
            "mysql://u:secret@host/db",
            "secret",
            "",
        ];
        for address in malformed {
            let error = connect_options(address).unwrap_err().to_string();
            assert!(!error.contains("secret"), "{address}: {error}");
            assert!(error.contains("postgres://user:password@host:5432/database"), "{error}");
        }
    }
}
