//! Prints the results as a table or as JSON.

use std::fmt::{self, Write as _};

use pactum_terminal::output::Format;
use pactum_terminal::{Exit, Failure, Output, table};
use serde::Serialize;

use crate::rules::Rule;

/// What was found out about a rule.
#[derive(Clone, Debug, Serialize)]
#[serde(tag = "result", rename_all = "snake_case")]
pub(crate) enum Finding {
    /// The participant did what the rule asks for.
    Held,
    /// It did not.
    Broken {
        expected: String,
        seen: String,
        /// What happened, in order.
        steps: Vec<String>,
    },
    /// Nothing is known.
    NotChecked { reason: String },
}

/// A rule with what was found out.
#[derive(Debug, Serialize)]
pub(crate) struct Verdict {
    #[serde(flatten)]
    pub(crate) rule: &'static Rule,
    #[serde(flatten)]
    pub(crate) finding: Finding,
}

/// The results of all rules. As text it is the table, with what happened when a rule was broken.
#[derive(Debug, Serialize)]
pub struct Report {
    /// How many rules the participant kept.
    pub held: usize,
    /// How many it broke.
    pub broken: usize,
    /// How many could not be checked.
    pub not_checked: usize,
    rules: Vec<Verdict>,
}

impl Report {
    pub(crate) fn new(rules: Vec<Verdict>) -> Self {
        let count = |is: fn(&Finding) -> bool| rules.iter().filter(|verdict| is(&verdict.finding)).count();
        let held = count(|finding| matches!(finding, Finding::Held));
        let broken = count(|finding| matches!(finding, Finding::Broken { .. }));
        Self { held, broken, not_checked: rules.len() - held - broken, rules }
    }

    /// The names of the broken rules.
    pub fn broken_rules(&self) -> Vec<&'static str> {
        let is_broken = |verdict: &&Verdict| matches!(verdict.finding, Finding::Broken { .. });
        self.rules.iter().filter(is_broken).map(|verdict| verdict.rule.name).collect()
    }

    /// Prints it. The exit code says whether a rule is broken.
    pub(crate) fn print(&self, output: &Output) -> Result<Exit, Failure> {
        match output.format {
            Format::Table => output.text(self)?,
            Format::Json => output.document(self)?,
            Format::Jsonl => self.rules.iter().try_for_each(|verdict| output.line(verdict))?,
        }
        Ok(if self.broken > 0 { Exit::Failed } else { Exit::Ok })
    }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { held, broken, not_checked, rules } = self;
        write!(f, "{}\n\n{held} held, {broken} broken, {not_checked} not checked", text(rules))
    }
}

/// The table, and below it what happened with each broken rule.
fn text(verdicts: &[Verdict]) -> String {
    let mut rows = table::table(["RULE", "RESULT", ""]);
    let mut broken = String::new();
    for Verdict { rule, finding } in verdicts {
        match finding {
            Finding::Held => rows.add_row([rule.name, "held", ""]),
            Finding::NotChecked { reason } => rows.add_row([rule.name, "not checked", reason]),
            Finding::Broken { expected, seen, steps } => {
                // Writing to a string cannot fail.
                write!(
                    broken,
                    "\n\n{}: {}\n  read      docs/reference/protocol.md, \"{}\"\n  expected  {expected}\n  seen      {seen}\n  steps",
                    rule.name, rule.meaning, rule.section
                )
                .ok();
                for step in steps {
                    write!(broken, "\n    {step}").ok();
                }
                rows.add_row([rule.name, "BROKEN", ""])
            }
        };
    }
    table::render(&rows) + &broken
}

/// Prints the rules.
pub(crate) fn list(rules: &[&'static Rule], output: &Output) -> Result<Exit, Failure> {
    match output.format {
        Format::Table => {
            let mut rows = table::table(["RULE", "NEEDS", "MEANING"]);
            for rule in rules {
                rows.add_row([rule.name, rule.needs.option().unwrap_or_default(), rule.meaning]);
            }
            output.text(table::render(&rows))?;
        }
        Format::Json => output.document(&rules)?,
        Format::Jsonl => rules.iter().try_for_each(|rule| output.line(rule))?,
    }
    Ok(Exit::Ok)
}
