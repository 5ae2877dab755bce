//! Divides the `GRANT` and `REVOKE` statements of a dump into single rights, which all versions of `pg_dump` agree on.

/// `object` is the name of the statement's entry, such as `TABLE items`.
pub(super) fn rights(object: &str, statement: &str) -> Vec<String> {
    let statement = statement.trim_end_matches([';', '\n']).replace('"', "");
    if let Some((_, role)) = statement.strip_prefix("REVOKE ").and_then(|it| it.rsplit_once(" FROM ")) {
        return vec![format!("REVOKE FROM {role}")];
    }
    let Some((list, rest)) = statement.strip_prefix("GRANT ").and_then(|it| it.split_once(" ON ")) else {
        return Vec::new();
    };
    let role = rest.rsplit(" TO ").next().unwrap_or_default();
    let list = match object.split(' ').next().filter(|_| list.starts_with("ALL")) {
        Some("TABLE") => "SELECT,INSERT,UPDATE,DELETE,TRUNCATE,REFERENCES,TRIGGER",
        Some("COLUMN") => "SELECT,INSERT,UPDATE,REFERENCES",
        Some("SEQUENCE") => "SELECT,UPDATE,USAGE",
        Some("SCHEMA") => "CREATE,USAGE",
        _ => list,
    };
    let roles = [role, role.trim_end_matches(" WITH GRANT OPTION")];
    // ALL includes MAINTAIN only since version 17.
    let names = list.split(',').filter_map(|it| it.split('(').next()).filter(|it| *it != "MAINTAIN");
    names.flat_map(|name| roles.map(|role| format!("GRANT {name} TO {role}"))).collect()
}
