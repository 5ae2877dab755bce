//! Mutants of the SQL, on real PostgreSQL: each changes a statement on its way to the server, by
//! [`pactum_tests::rewrite`], and a test must notice it.
//!
//! A *scenario* creates the situation for which the statement is worded as it is, and checks a property. It must pass
//! without a change and fail with the mutant. A mutant whose text is no longer in the statement fails the test too.

mod log;
mod owned;
mod resource;

use std::sync::Mutex;

use pactum_postgres_server::PostgresServer;
use pactum_tests::rewrite::{Rewriter, Rule};

/// The result of a scenario: `Err` describes the property that does not hold.
type Verdict = Result<(), String>;

/// Returns `Ok` if a scenario's property holds, and otherwise the description of the violation.
fn require(holds: bool, violation: impl Into<String>) -> Verdict {
    if holds { Ok(()) } else { Err(violation.into()) }
}

/// The proxies between a scenario and its servers.
#[derive(Debug)]
struct Front {
    rules: Vec<Rule>,
    proxies: Mutex<Vec<Rewriter>>,
    /// Whether the scenario's resources open their sessions themselves.
    owns_sessions: bool,
}

impl Front {
    fn new(rules: &[Rule]) -> Self {
        Self { rules: rules.to_vec(), proxies: Mutex::default(), owns_sessions: false }
    }

    fn with_sessions(self, owns_sessions: bool) -> Self {
        Self { owns_sessions, ..self }
    }

    /// The same URL, through a proxy that applies the mutant.
    async fn url(&self, server: &PostgresServer, url: &str) -> String {
        let proxy = Rewriter::start(server.port(), &self.rules).await;
        let url = proxy.url(url);
        self.proxies.lock().unwrap().push(proxy);
        url
    }

    /// The rules that changed no statement.
    fn idle(&self) -> Vec<Rule> {
        let proxies = self.proxies.lock().unwrap();
        let idle: Vec<Vec<Rule>> = proxies.iter().map(Rewriter::idle).collect();
        self.rules.iter().filter(|rule| idle.iter().all(|idle| idle.contains(rule))).copied().collect()
    }
}

/// Runs the scenario without the mutant and with it, and counts the mutant if it is caught.
async fn caught(name: &str, mutant: &[Rule], scenario: impl AsyncFn(&Front) -> Verdict) {
    caught_with(false, name, mutant, scenario).await;
}

async fn caught_with(
    owns_sessions: bool,
    name: &str,
    mutant: &[Rule],
    scenario: impl AsyncFn(&Front) -> Verdict,
) {
    if let Err(violation) = scenario(&Front::new(&[]).with_sessions(owns_sessions)).await {
        panic!("the scenario fails without the mutant: {violation}");
    }
    let front = Front::new(mutant).with_sessions(owns_sessions);
    let verdict = scenario(&front).await;
    assert_eq!(front.idle(), [], "{name}: the mutant's text is in no statement");
    let Err(violation) = verdict else { panic!("no test noticed the mutant: {name}") };
    let lines = format!("sql_mutants caught 1\n# sql_mutant {name}: {violation}\n");
    #[expect(clippy::print_stdout, reason = "what a run executed is part of its result")]
    {
        print!("{lines}");
    }
    pactum_tests::evidence::count("sql_mutants", "caught", 1);
}
