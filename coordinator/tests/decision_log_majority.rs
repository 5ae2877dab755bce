//! Runs the contract suite of decision logs on three PostgreSQL servers, and tests what happens when some of them fail.

mod caught_up;
mod failures;
mod fixture;
mod founding;
mod growing;
mod healing;
mod identity;
mod records;
mod servers;
mod surviving;
mod timers;

use caught_up::CaughtUp;
use fixture::Fixture;

pactum_log_contract::decision_log_contract!(several async || CaughtUp::new().await);
// If a write waited for all servers, one locked server would be enough to make it wait.
pactum_log_contract::decision_log_contract!(async || Fixture::new().await; a_hold_makes_commits_wait_and_lets_heartbeats_pass);
