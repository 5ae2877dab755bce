//! Runs the contract suite of decision logs on the one in memory.

use std::sync::Arc;

use pactum_coordinator::decision_log::DecisionLog;
use pactum_coordinator::decision_log::memory::MemoryLog;

struct Fixture(MemoryLog);

impl Fixture {
    fn log(&self) -> Arc<dyn DecisionLog> {
        Arc::new(self.0.clone())
    }
}

pactum_log_contract::decision_log_contract!(async || Fixture(MemoryLog::new()));
pactum_log_contract::decision_log_contract!(async || Fixture(MemoryLog::new()); a_hold_makes_commits_wait_and_lets_heartbeats_pass);
