//! All rules, in the order in which they are checked. Each file is about a part of `docs/reference/protocol.md`.

mod calls;
mod connect;
mod context;
mod end;
mod found;
mod prepare;
mod recover;
mod repeat;
mod work;

use futures::future::LocalBoxFuture;
use serde::Serialize;

use crate::problem::Checked;
use crate::stage::Stage;

/// A rule of the protocol.
#[derive(Debug, Serialize)]
pub(crate) struct Rule {
    /// The name for the command line.
    #[serde(rename = "rule")]
    pub(crate) name: &'static str,
    /// What it asks for, in one sentence.
    pub(crate) meaning: &'static str,
    /// The section of `docs/reference/protocol.md`.
    pub(crate) section: &'static str,
    /// What it cannot be checked without.
    #[serde(skip)]
    pub(crate) needs: Needs,
    /// Plays it.
    #[serde(skip)]
    pub(crate) check: for<'a> fn(&'a Stage) -> LocalBoxFuture<'a, Checked>,
}

/// What the user must give for a rule.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Needs {
    /// Only the program and its work.
    Nothing,
    /// `--database`.
    Database,
    /// `--failing-work`.
    FailingWork,
    /// `--ending-work`.
    EndingWork,
    /// `--abandoned-work`.
    AbandonedWork,
}

impl Needs {
    /// The option with which the user gives it.
    pub(crate) fn option(self) -> Option<&'static str> {
        match self {
            Self::Nothing => None,
            Self::Database => Some("--database"),
            Self::FailingWork => Some("--failing-work"),
            Self::EndingWork => Some("--ending-work"),
            Self::AbandonedWork => Some("--abandoned-work"),
        }
    }

    /// Whether the user has given it.
    pub(crate) fn is_given(self, stage: &Stage) -> bool {
        match self {
            Self::Nothing => true,
            Self::Database => stage.database.is_some(),
            Self::FailingWork => stage.failing_work.is_some(),
            Self::EndingWork => stage.ending_work.is_some(),
            Self::AbandonedWork => stage.abandoned_work.is_some(),
        }
    }
}

/// All rules.
pub(crate) fn all() -> impl Iterator<Item = &'static Rule> {
    [
        work::RULES,
        calls::RULES,
        found::RULES,
        context::RULES,
        prepare::RULES,
        end::RULES,
        repeat::RULES,
        recover::RULES,
        connect::RULES,
    ]
    .into_iter()
    .flatten()
}

/// The names of all rules.
pub fn names() -> impl Iterator<Item = &'static str> {
    all().map(|rule| rule.name)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn names_are_unique_and_sections_exist() {
        let path =
            std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join("../../../docs/reference/protocol.md");
        let protocol = std::fs::read_to_string(path).unwrap();
        let mut names = BTreeSet::new();
        for rule in all() {
            assert!(names.insert(rule.name), "{} stands twice", rule.name);
            assert!(rule.name.bytes().all(|byte| byte.is_ascii_lowercase() || byte == b'-'), "{}", rule.name);
            assert!(
                protocol.contains(&format!("\n## {}\n", rule.section)),
                "{}: {}",
                rule.name,
                rule.section
            );
            assert!(!rule.meaning.ends_with('.') && rule.meaning.len() < 120, "{}", rule.meaning);
        }
    }
}
