//! Classifies SQLSTATEs. Kept only because it was released: Pactum does not use it.

/// Whether an error with this SQLSTATE comes from the state of the server, so that other statements fail as well.
pub fn is_of_server_state(sqlstate: &str) -> bool {
    ["08", "25006", "28", "53", "55000", "57P", "58", "F0", "XX"]
        .iter()
        .any(|start| sqlstate.starts_with(start))
}

/// The step of a branch during which the database returned an error.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    /// The login, or the begin of the local transaction.
    Begin,
    /// A statement of the application.
    Work,
    /// Pactum's statements that prepare or commit the branch.
    Vote,
}

impl Step {
    /// Whether an error with this SQLSTATE at this step proves a fault of the server. Before the vote, an application can
    /// cause many codes itself, such as 25006 by writing in a read-only transaction.
    pub fn blames_server(self, sqlstate: &str) -> bool {
        let is_exhausted_or_damaged =
            matches!(sqlstate, "53000" | "53100" | "53200" | "53300" | "58000" | "58030" | "XX001" | "XX002");
        match self {
            Self::Begin => is_exhausted_or_damaged || sqlstate.starts_with("28"),
            Self::Work => is_exhausted_or_damaged,
            Self::Vote => is_of_server_state(sqlstate),
        }
    }
}
