//! The forms in which the commit path tells operators of its state: kinds of problem, and status reports for the log.
//!
//! They are only data. `admin/health` judges them.

pub(crate) mod kind;
pub(crate) mod note;
