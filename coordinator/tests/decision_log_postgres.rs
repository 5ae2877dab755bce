//! Runs the contract suite of decision logs on the one in PostgreSQL, and tests what needs a real server: waits,
//! deadlocks, cancelled commits, forces, failovers, restores. Each test names its rows of the failure matrix.

mod audit;
mod doubt;
mod failover;
mod fence;
mod fixture;
mod forgetting;
mod guest;
mod pooler;
mod restored;
mod running;
mod settings;
mod unknown;
mod unwritable;

use fixture::Fixture;

pactum_log_contract::decision_log_contract!(async || Fixture::new().await);
pactum_log_contract::decision_log_contract!(async || Fixture::new().await; a_hold_makes_commits_wait_and_lets_heartbeats_pass);
