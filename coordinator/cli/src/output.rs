//! What the command prints. [`view`] has the JSON documents, the other modules have the texts and tables for people.

pub(crate) mod audit;
pub(crate) mod heuristic;
pub(crate) mod nodes;
pub(crate) mod participant;
pub(crate) mod plan;
pub(crate) mod prepared;
pub(crate) mod problem;
pub(crate) mod status;
pub(crate) mod transaction;
pub(crate) mod view;

pub(crate) use pactum_terminal::{Output, table, times};
