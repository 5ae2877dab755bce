//! The parameters after the `?` of an address.
//!
//! sqlx logs each parameter that it does not know, with its value. That may be a secret, such as libpq's `sslpassword`.
//! So unknown parameters are removed before sqlx sees them.

/// The parameters that sqlx knows (sqlx-postgres, `options/parse.rs`), besides `options[NAME]`.
const KNOWN: [&str; 18] = [
    "sslmode",
    "ssl-mode",
    "sslrootcert",
    "ssl-root-cert",
    "ssl-ca",
    "sslcert",
    "ssl-cert",
    "sslkey",
    "ssl-key",
    "statement-cache-capacity",
    "host",
    "hostaddr",
    "port",
    "dbname",
    "user",
    "password",
    "application_name",
    "options",
];

fn name<'a>(pair: &&'a str) -> &'a str {
    pair.split_once('=').map_or("", |(name, _)| name)
}

/// Returns the address without unknown parameters, and their names. Names that may be part of a password are replaced:
/// if there is an `@` after the `?`, all of them may be.
pub(crate) fn known(address: &str) -> (String, Vec<&str>) {
    let Some((place, query)) = address.split_once('?') else { return (address.to_owned(), Vec::new()) };
    let is_known = |pair: &&str| KNOWN.contains(&name(pair)) || name(pair).starts_with("options");
    let (known, unknown): (Vec<&str>, Vec<&str>) = query.split('&').partition(is_known);
    let may_be_password = query.contains('@');
    let is_word = |name: &&str| {
        let mut letters = name.chars();
        !may_be_password && !name.is_empty() && letters.all(|c| c.is_ascii_lowercase() || "_-".contains(c))
    };
    let names =
        unknown.iter().map(name).map(|name| if is_word(&name) { name } else { "(not shown)" }).collect();
    let mark = if known.is_empty() { "" } else { "?" };
    (format!("{place}{mark}{}", known.join("&")), names)
}

#[cfg(test)]
mod tests {
    use super::*;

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
            ("postgres://h/db?x=1&port=5", "postgres://h/db?port=5", vec!["x"]),
            ("postgres://u:1?canary@h/db", "postgres://u:1", vec!["(not shown)"]),
            ("postgres://u:12?canary=x@h/db", "postgres://u:12", vec!["(not shown)"]),
            ("postgres://u:12?a=b&canary=x@h/db", "postgres://u:12", vec!["(not shown)", "(not shown)"]),
        ] {
            assert_eq!(known(address), (handed_on.to_owned(), names));
        }
    }
}
