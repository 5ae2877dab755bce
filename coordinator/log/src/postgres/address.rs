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
    use pactum_guards::parameters::known;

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

    #[test]
    fn only_known_parameters_are_handed_on() {
        for (address, handed_on, names) in [
            ("postgres://h/db", "postgres://h/db", vec![]),
            (
                "postgres://h/db?sslmode=require&options[a]=b",
                "postgres://h/db?sslmode=require&options[a]=b",
                vec![],
            ),
            ("postgres://h/db?sslpassword=canary", "postgres://h/db", vec!["sslpassword"]),
            ("postgres://a,b/db?target_session_attrs=read-write", "postgres://a,b/db", vec![]),
            ("postgres://h/db?target_session_attrs=primary&port=5", "postgres://h/db?port=5", vec![]),
            ("postgres://h/db?target_session_attrs=standby", "postgres://h/db", vec!["target_session_attrs"]),
            ("postgres://h/db?x=1&port=5", "postgres://h/db?port=5", vec!["x"]),
            ("postgres://u:1?canary@h/db", "postgres://u:1", vec!["(not shown)"]),
            ("postgres://u:12?canary=x@h/db", "postgres://u:12", vec!["(not shown)"]),
            ("postgres://u:12?a=b&canary=x@h/db", "postgres://u:12", vec!["(not shown)", "(not shown)"]),
        ] {
            assert_eq!(known(address), (handed_on.to_owned(), names));
        }
    }
}
