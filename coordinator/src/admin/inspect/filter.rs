//! Filters for a list of transactions, as operators write them: `state=committing in-doubt=true age>5m age<1h
//! name=transfer resource=bank-a label.app=pay heuristic=mixed`. Conditions are separated by spaces, and all must hold.
//! Values with spaces need double quotes.

use std::time::Duration;

use pactum_core::coordinator::Phase;
use pactum_core::outcome::HeuristicOutcome;
use pactum_proto::v1::TransactionState;

use super::find::Found;
use super::show;
use crate::error::ServiceError;
use crate::shard::Phases;

/// Size limit of a filter.
const BYTES_MAX: usize = 512;

/// The valid keys, for the error message about an unknown one.
const KEYS: &str = "state, in-doubt, age, name, resource, label.KEY, heuristic";

/// The states to filter by, with the names that operators see.
const STATES: [(&str, TransactionState); 8] = [
    ("active", TransactionState::Active),
    ("preparing", TransactionState::Preparing),
    ("deciding", TransactionState::Deciding),
    ("committing", TransactionState::Committing),
    ("aborting", TransactionState::Aborting),
    ("committed", TransactionState::Committed),
    ("aborted", TransactionState::Aborted),
    ("undecided", TransactionState::Undecided),
];

#[derive(Clone, Debug, PartialEq, Eq)]
enum Condition {
    State(TransactionState),
    InDoubt(bool),
    AgeAbove(Duration),
    AgeBelow(Duration),
    Name(String),
    Resource(String),
    Label { key: String, value: String },
    Heuristic(Heuristic),
}

/// The heuristic outcome to filter by.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Heuristic {
    None,
    Any,
    Exactly(HeuristicOutcome),
}

/// Conditions that must all hold.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(in crate::admin) struct Conditions(Vec<Condition>);

impl Conditions {
    /// Reads a filter.
    ///
    /// # Errors
    /// [`ServiceError::Malformed`]: names the key, and what is allowed.
    pub(in crate::admin) fn parse(filter: &str) -> Result<Self, ServiceError> {
        if filter.len() > BYTES_MAX {
            return Err(malformed(format!("at most {BYTES_MAX} bytes are allowed")));
        }
        let mut conditions = Vec::new();
        let mut rest = filter.trim_start();
        while !rest.is_empty() {
            let (condition, after) = Self::next(rest)?;
            conditions.push(condition);
            rest = after.trim_start();
        }
        Ok(Self(conditions))
    }

    /// Reads the first condition, and returns the rest of the text.
    fn next(text: &str) -> Result<(Condition, &str), ServiceError> {
        let end = text.find(|c: char| matches!(c, '=' | '<' | '>') || c.is_whitespace());
        let (key, rest) = text.split_at(end.unwrap_or(text.len()));
        let Some(operator @ ('=' | '<' | '>')) = rest.chars().next() else {
            let shown: String = key.chars().take(64).collect();
            return Err(malformed(format!("{shown:?} is not a condition: write KEY=VALUE; keys are {KEYS}")));
        };
        let (value, after) = value(key, &rest[1..])?;
        Ok((condition(key, operator, value)?, after))
    }

    /// Requires this state.
    pub(in crate::admin) fn and_state(&mut self, state: TransactionState) {
        self.0.push(Condition::State(state));
    }

    /// Requires that a branch may be in doubt.
    pub(in crate::admin) fn and_in_doubt(&mut self) {
        self.0.push(Condition::InDoubt(true));
    }

    /// Requires at least this age.
    pub(in crate::admin) fn and_older_than(&mut self, age: Duration) {
        self.0.push(Condition::AgeAbove(age));
    }

    /// Whether there are no conditions.
    pub(in crate::admin) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Whether finished transactions can match. Only then they are listed.
    pub(in crate::admin) fn want_finished(&self) -> bool {
        self.0.iter().any(|condition| match condition {
            Condition::State(TransactionState::Committed | TransactionState::Aborted)
            | Condition::Heuristic(Heuristic::Any | Heuristic::Exactly(_)) => true,
            Condition::State(_)
            | Condition::InDoubt(_)
            | Condition::AgeAbove(_)
            | Condition::AgeBelow(_)
            | Condition::Name(_)
            | Condition::Resource(_)
            | Condition::Label { .. }
            | Condition::Heuristic(Heuristic::None) => false,
        })
    }

    /// The phases that open transactions of the wanted states can have. [`hold`](Self::hold) checks the rest.
    pub(in crate::admin) fn phases(&self) -> Phases {
        let mut phases = Phases::Any;
        for condition in &self.0 {
            match condition {
                Condition::State(state) => return phase(*state).map_or(Phases::None, Phases::One),
                Condition::InDoubt(true) => phases = Phases::InDoubt,
                Condition::InDoubt(false)
                | Condition::AgeAbove(_)
                | Condition::AgeBelow(_)
                | Condition::Name(_)
                | Condition::Resource(_)
                | Condition::Label { .. }
                | Condition::Heuristic(_) => {}
            }
        }
        phases
    }

    /// Whether it matters what is prepared.
    pub(in crate::admin) fn ask_for_doubt(&self) -> bool {
        self.0.iter().any(|condition| matches!(condition, Condition::InDoubt(_)))
    }

    /// Whether all conditions hold for a transaction. `is_prepared`: a branch may be prepared although it has not voted.
    pub(in crate::admin) fn hold(&self, found: &Found, is_prepared: bool) -> bool {
        self.0.iter().all(|condition| match condition {
            Condition::State(wanted) => show::state(found) == *wanted,
            Condition::InDoubt(wanted) => (is_prepared || show::is_in_doubt(found)) == *wanted,
            Condition::AgeAbove(age) => show::age(found) >= *age,
            Condition::AgeBelow(age) => show::age(found) < *age,
            Condition::Name(name) => found.details().is_some_and(|details| *details.name == **name),
            Condition::Resource(resource) => {
                found.branches().any(|branch| branch.resource.as_str() == resource)
            }
            Condition::Label { key, value } => {
                let label = found.details().and_then(|details| details.labels.get(key.as_str()));
                label.is_some_and(|label| **label == **value)
            }
            Condition::Heuristic(wanted) => match (wanted, show::heuristic(found)) {
                (Heuristic::None, outcome) => outcome.is_none(),
                (Heuristic::Any, outcome) => outcome.is_some(),
                (Heuristic::Exactly(wanted), outcome) => outcome == Some(*wanted),
            },
        })
    }
}

fn malformed(problem: impl Into<String>) -> ServiceError {
    ServiceError::malformed("filter", problem)
}

/// Reads a value, quoted or not, and returns the rest of the text.
fn value<'a>(key: &str, text: &'a str) -> Result<(String, &'a str), ServiceError> {
    let Some(quoted) = text.strip_prefix('"') else {
        let end = text.find(char::is_whitespace).unwrap_or(text.len());
        let (value, after) = text.split_at(end);
        if value.is_empty() {
            return Err(malformed(format!("{key} has no value")));
        }
        if value.contains('"') {
            return Err(malformed(format!(
                "the value of {key} contains a quote: put the whole value in quotes"
            )));
        }
        return Ok((value.to_owned(), after));
    };
    let mut value = String::new();
    let mut chars = quoted.char_indices();
    while let Some((at, c)) = chars.next() {
        match c {
            '"' => {
                let after = &quoted[at + 1..];
                if after.starts_with(|c: char| !c.is_whitespace()) {
                    return Err(malformed(format!("write a space after the quoted value of {key}")));
                }
                return Ok((value, after));
            }
            '\\' => match chars.next() {
                Some((_, escaped @ ('"' | '\\'))) => value.push(escaped),
                Some(_) | None => {
                    return Err(malformed(format!("the value of {key}: \\ stands before \" or \\ only")));
                }
            },
            c => value.push(c),
        }
    }
    Err(malformed(format!("the quotes of {key} are not closed")))
}

/// Makes a condition from its key, operator and value.
fn condition(key: &str, operator: char, value: String) -> Result<Condition, ServiceError> {
    let shown: String = key.chars().take(64).collect();
    if key == "age" {
        let age = humantime::parse_duration(&value)
            .map_err(|_malformed| malformed(format!("age: {value:?} is not a duration such as 90s or 5m")))?;
        return match operator {
            '>' => Ok(Condition::AgeAbove(age)),
            '<' => Ok(Condition::AgeBelow(age)),
            _ => Err(malformed("age: write age>TIME or age<TIME")),
        };
    }
    let condition = match key {
        "state" => {
            let named = STATES.iter().find(|(name, _)| value.eq_ignore_ascii_case(name));
            let known = STATES.map(|(name, _)| name).join(", ");
            let (_, state) =
                named.ok_or_else(|| malformed(format!("state: {value:?} is not one of {known}")))?;
            Condition::State(*state)
        }
        "in-doubt" => match value.as_str() {
            "true" => Condition::InDoubt(true),
            "false" => Condition::InDoubt(false),
            _ => return Err(malformed(format!("in-doubt: {value:?} is neither true nor false"))),
        },
        "name" => Condition::Name(value),
        "resource" => Condition::Resource(value),
        "heuristic" => Condition::Heuristic(match value.as_str() {
            "none" => Heuristic::None,
            "any" => Heuristic::Any,
            "committed" => Heuristic::Exactly(HeuristicOutcome::Committed),
            "aborted" => Heuristic::Exactly(HeuristicOutcome::Aborted),
            "mixed" => Heuristic::Exactly(HeuristicOutcome::Mixed),
            "hazard" => Heuristic::Exactly(HeuristicOutcome::Hazard),
            _ => {
                let known = "none, any, committed, aborted, mixed, hazard";
                return Err(malformed(format!("heuristic: {value:?} is not one of {known}")));
            }
        }),
        label => match label.strip_prefix("label.").filter(|key| !key.is_empty()) {
            Some(key) => Condition::Label { key: key.to_owned(), value },
            None => return Err(malformed(format!("the key {shown:?} is unknown; keys are {KEYS}"))),
        },
    };
    if operator == '=' {
        Ok(condition)
    } else {
        Err(malformed(format!("{shown}: only {shown}=VALUE is possible")))
    }
}

/// The phase of open transactions that are shown in this state.
fn phase(state: TransactionState) -> Option<Phase> {
    match state {
        TransactionState::Active => Some(Phase::Active),
        TransactionState::Preparing => Some(Phase::Preparing),
        TransactionState::Deciding => Some(Phase::Deciding),
        TransactionState::Committing => Some(Phase::Committing),
        TransactionState::Aborting => Some(Phase::Aborting),
        TransactionState::Committed
        | TransactionState::Aborted
        | TransactionState::Undecided
        | TransactionState::Unspecified => None,
    }
}

#[cfg(test)]
mod tests;
