//! One module for each subcommand.

pub mod commit;
pub mod transfer;
