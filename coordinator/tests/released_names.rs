//! Released paths whose items are defined in other crates now. `tests/checks/interface` compares the items there.

#![allow(unused_imports, reason = "it only has to compile")]

use pactum_console::{Access, Gate, calls, identities, operator, saved_text};
use pactum_coordinator::config::{ConfigError, LogUrl, line_at, read_text, to_text};
use pactum_coordinator::decision_log::postgres::Credentials;
use pactum_coordinator::decision_log::{contract, sqlite};
use pactum_coordinator::decision_log_contract;
use pactum_coordinator::identities::Identities;
use pactum_coordinator::operator::Operator;
