//! The programs that lack one step or one option of another.

use super::program::{DATABASES, Program, Step};

pub(super) fn smaller(program: &Program) -> Vec<Program> {
    let mut all: Vec<Program> =
        shorter(&program.steps).into_iter().map(|steps| Program { steps, ..program.clone() }).collect();
    all.extend(program.key.map(|_| Program { key: None, ..program.clone() }));
    for database in (0..DATABASES).filter(|database| program.level(*database).is_some()) {
        let mut plain = program.clone();
        plain.levels[database] = None;
        all.push(plain);
    }
    all
}

/// Whole steps are left out first, since that saves the most runs.
fn shorter(steps: &[Step]) -> Vec<Vec<Step>> {
    let replaced = |place: usize, with: &[Step]| [&steps[..place], with, &steps[place + 1..]].concat();
    let mut all: Vec<_> = (0..steps.len()).map(|place| replaced(place, &[])).collect();
    for (place, step) in steps.iter().enumerate() {
        all.extend(simpler(step).into_iter().map(|step| replaced(place, &[step])));
    }
    all
}

fn simpler(step: &Step) -> Vec<Step> {
    match *step {
        Step::Begin { database, read_only, ref steps } => {
            let writer = read_only.then(|| Step::Begin { database, read_only: false, steps: steps.clone() });
            shorter(steps)
                .into_iter()
                .map(|steps| Step::Begin { database, read_only, steps })
                .chain(writer)
                .collect()
        }
        Step::Call { transport, ref steps } => {
            shorter(steps).into_iter().map(|steps| Step::Call { transport, steps }).collect()
        }
        Step::Together(ref calls) => {
            calls.iter().cloned().chain(shorter(calls).into_iter().map(Step::Together)).collect()
        }
        Step::Run { work, rival: Some(_) } => vec![Step::Run { work, rival: None }],
        Step::Append { list, number, rival: Some(_) } => vec![Step::Append { list, number, rival: None }],
        Step::Run { .. } | Step::Append { .. } | Step::AtCommit(_) => Vec::new(),
    }
}
