//! The caller of the admin address. The gate adds it to each request, and the acts read it.

/// What a caller may do.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Role {
    /// Look.
    Viewer,
    /// Look and act.
    Operator,
}

/// The caller of the admin address, as an extension of the request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Operator {
    /// The name of the caller's token; `None` if no token is needed. Then callers may give any name.
    pub name: Option<String>,
    /// What the caller may do.
    pub role: Role,
    /// The caller's address and interface (`grpc` or `console`).
    pub origin: String,
}
