//! The tests of the whole system, as one program: each more would take seconds to compile and link.

#![allow(deprecated, reason = "released programs use these forms, which must keep working")]
#![allow(clippy::unwrap_used, reason = "a helper of tests may panic like the test itself")]

mod atomicity;
mod catch_up;
mod closures;
mod conformance;
mod console;
mod coordinator_stop;
mod copies;
mod crash_points;
mod deadlocks;
mod effects_gauntlet;
mod embedded;
mod first_hour;
mod forced_writes;
mod forgotten_work;
mod gateway_gauntlet;
mod gauntlet;
mod guest;
mod heuristics;
mod identities;
mod in_doubt;
mod keys_gauntlet;
mod last_branch_gauntlet;
mod life_of_a_service;
mod log_failover;
mod log_full;
mod log_majority;
mod log_move;
mod log_outage;
mod log_restore;
mod majority_gauntlet;
mod messages;
mod mysql_deadlocks;
mod one_branch;
mod operators;
mod other_language;
mod outages;
mod parts;
mod python_sdk;
mod recovery;
mod requests;
mod resource_restore;
mod rolling_kill;
mod serial;
mod service_tests;
mod several_hosts;
mod snapshots;
mod sql_mutants;
mod support;
mod takeover;
mod tls;
mod ways;
