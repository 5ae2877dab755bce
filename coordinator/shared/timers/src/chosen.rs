//! The lengths that tests have chosen.
//!
//! Tests run side by side in one process, each in a tokio runtime of its own. So a choice holds for one runtime, as
//! `tokio::time::pause` does.

use std::sync::LazyLock;
use std::time::Duration;

use parking_lot::RwLock;
use tokio::runtime::{Handle, Id};

use crate::{Timer, command, coordinator, gateway, guards, log, majority, relay, sdk};

/// The length for a timer that a test must not hit.
pub const NEVER: Duration = Duration::from_mins(10);

const VARIABLE: &str = "TEST_TIMERS";

const TABLES: [&[Timer]; 8] = [
    command::ALL,
    coordinator::ALL,
    gateway::ALL,
    guards::ALL,
    log::ALL,
    majority::ALL,
    relay::ALL,
    sdk::ALL,
];

type Choice = (Timer, Duration);

static FOR_RUNTIMES: RwLock<Vec<(Id, Choice)>> = RwLock::new(Vec::new());

static FOR_PROCESS: LazyLock<Vec<Choice>> = LazyLock::new(|| {
    let text = std::env::var(VARIABLE).unwrap_or_default();
    parse(&text).unwrap_or_else(|wrong| panic!("{VARIABLE}: `{wrong}` is not a known timer with a length"))
});

impl Timer {
    /// Chooses its length for all code in the current tokio runtime. A wait that has begun keeps its length.
    ///
    /// # Panics
    ///
    /// Outside of a runtime.
    pub fn set(self, length: Duration) {
        let runtime = Handle::current().id();
        FOR_RUNTIMES.write().push((runtime, (self, length)));
    }

    fn name(self) -> &'static str {
        self.path.trim_start_matches("pactum_timers::")
    }
}

/// The name and value of the environment variable that chooses these lengths for a child process.
pub fn variable(choices: &[(Timer, Duration)]) -> (&'static str, String) {
    let entry =
        |(timer, length): &Choice| format!("{}={}", timer.name(), humantime::format_duration(*length));
    (VARIABLE, choices.iter().map(entry).collect::<Vec<_>>().join(","))
}

/// The latest choice for the current runtime, or else for the process.
pub(crate) fn length(timer: Timer) -> Option<Duration> {
    let current = Handle::try_current().ok().map(|runtime| runtime.id());
    let for_runtimes = FOR_RUNTIMES.read();
    let for_current =
        for_runtimes.iter().filter(|(runtime, _)| Some(*runtime) == current).map(|(_, choice)| choice);
    FOR_PROCESS.iter().chain(for_current).rfind(|(chosen, _)| *chosen == timer).map(|(_, length)| *length)
}

/// Returns the entry that is wrong, if one is.
fn parse(text: &str) -> Result<Vec<Choice>, &str> {
    let choice = |entry: &str| {
        let (name, length) = entry.split_once('=')?;
        let timer = TABLES.into_iter().flatten().find(|timer| timer.name() == name)?;
        Some((*timer, humantime::parse_duration(length).ok()?))
    };
    text.split_terminator(',').map(|entry| choice(entry).ok_or(entry)).collect()
}

#[cfg(test)]
mod tests {
    use tokio::runtime::Runtime;

    use super::*;
    use crate::majority::LATE_ANSWER;

    #[test]
    fn the_latest_choice_holds_in_all_tasks_of_its_runtime_and_in_no_other() -> std::io::Result<()> {
        let choosing = Runtime::new()?;
        choosing.block_on(async {
            LATE_ANSWER.set(Duration::ZERO);
            LATE_ANSWER.set(NEVER);
        });
        let seen_in = |runtime: &Runtime| runtime.block_on(runtime.spawn(async { LATE_ANSWER.get() }));
        assert_eq!(seen_in(&choosing)?, NEVER);
        assert_eq!(seen_in(&Runtime::new()?)?, LATE_ANSWER.shipped);
        assert_eq!(LATE_ANSWER.get(), LATE_ANSWER.shipped);
        Ok(())
    }

    #[test]
    fn the_variable_carries_each_timer_and_a_wrong_entry_is_named() {
        let choices: Vec<_> =
            TABLES.concat().into_iter().map(|timer| (timer, Duration::from_millis(1500))).collect();
        assert_eq!(parse(&variable(&choices).1), Ok(choices));
        assert_eq!(parse(""), Ok(Vec::new()));
        for wrong in ["majority::ABSENT=1s", "majority::LATE_ANSWER", "majority::LATE_ANSWER=soon"] {
            assert_eq!(parse(&format!("majority::LATE_ANSWER=1s,{wrong}")), Err(wrong));
        }
    }
}
