//! What a log is opened for.

/// What a log is opened for, and whether it may be created or changed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Access {
    /// To run a coordinator on it. The log is created if missing, and its schema is upgraded, if the role may do so.
    #[default]
    Serve,
    /// To change its contents, as an operator. It must exist. Its schema is upgraded if the role may do so.
    Change,
    /// To read it. It must exist, and nothing in it is changed.
    Read,
}

/// The oldest schema that can be read without an upgrade.
pub(super) const READABLE_FROM: i64 = 3;
