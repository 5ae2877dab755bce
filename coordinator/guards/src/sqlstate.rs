//! Tells the errors that an operator must cure from those of an application.

/// Whether an error with this SQLSTATE comes from the state of the server, so that other statements fail as well.
pub fn is_of_server_state(sqlstate: &str) -> bool {
    ["08", "25006", "28", "53", "55000", "57P", "58", "F0", "XX"]
        .iter()
        .any(|start| sqlstate.starts_with(start))
}
