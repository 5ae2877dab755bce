//! The address of a PostgreSQL database as connection options, for other crates. The rules are in `pactum-guards`.

use pactum_guards::address;
use sqlx::postgres::PgConnectOptions;

/// An address that cannot be used. The error text repeats nothing of the address.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(transparent)]
pub struct AddressError(address::AddressError);

/// Reads `postgres://user:password@host:port/database?sslmode=…`, with one host. Does not connect.
///
/// # Errors
/// The address is malformed.
pub fn connect_options(address: &str) -> Result<PgConnectOptions, AddressError> {
    address::connect_options(address).map_err(AddressError)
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
