//! What an operator can do about a transaction: exact commands with explanations, the next step first.

use pactum_proto::{advice, v1};
use pactum_terminal::text::one_line;

use super::super::view::NextView;

/// The commands that may help.
pub(crate) fn next(transaction: &v1::Transaction) -> Vec<NextView> {
    advice::steps(transaction)
        .into_iter()
        .map(|step| NextView { command: step.command, why: step.why })
        .collect()
}

/// The commands as text. If there are none, the next command in general.
pub(crate) fn footer(next: &[NextView]) -> String {
    let told = |next: &NextView| format!("{}\n    {}", one_line(&next.why), one_line(&next.command));
    match next {
        [] => "It has ended. Next: pactum tx list --finished".to_owned(),
        [only] => format!("Next: {}", told(only)),
        [first, others @ ..] => {
            let others: Vec<_> = others.iter().map(told).collect();
            format!("Next: {}\nOther steps:\n  {}", told(first), others.join("\n  "))
        }
    }
}
