//! Runs the contract suite of decision logs on three PostgreSQL servers, and tests what happens when some of them fail.

mod failures;
mod fixture;
mod founding;
mod growing;
mod healing;
mod identity;
mod records;
mod surviving;

use fixture::Fixture;

pactum_coordinator::decision_log_contract!(several async || Fixture::in_step().await);
// In step, one locked server would be enough to make a commit wait.
pactum_coordinator::decision_log_contract!(async || Fixture::new().await; a_hold_makes_commits_wait_and_lets_heartbeats_pass);
