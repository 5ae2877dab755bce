//! The end of a run: waits until all transactions have ended, asks for unknown outcomes, and checks everything.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::Context as _;
use futures::StreamExt as _;
use pactum::{Pactum, Standing};
use sqlx::{Connection as _, PgConnection};

use super::checker::{self, Decision, History, Settled};
use super::child::Deed;
use super::journal::{self, Shape, Told, Transfer};
use super::pauses::{self, Pauses};
use super::register;
use super::stage::{Servers, Stage};
use crate::evidence::COUNT_LAST_BRANCHES;

/// How long transactions may take to end after the last fault and the last request.
const QUIET_MAX: Duration = Duration::from_mins(1);
/// How long one question at the end may take.
const SETTLE_MAX: Duration = Duration::from_secs(30);
/// How long all questions may take. After that each is asked once, so that a log which has lost much is reported soon.
const SETTLE_ALL_MAX: Duration = Duration::from_mins(1);
/// Questions at the same time.
const QUESTIONS: usize = 64;
/// How many definite answers are asked for once more at the end.
const ASKED_AGAIN_MAX: usize = 2_000;
/// How many errors of applications are printed. Most runs expect some.
const ERRORS_TOLD_MAX: usize = 5;

#[derive(Debug)]
pub(crate) struct Audit {
    pub(crate) transfers: usize,
    pub(crate) committed: usize,
    pub(crate) aborted: usize,
    /// Answers that were not definite.
    pub(crate) unknown_answers: usize,
    /// Transfers whose application was killed before it was answered.
    pub(crate) unheard: usize,
    /// Errors which say that nothing happened.
    pub(crate) refused: usize,
    /// The texts of the first errors of both kinds.
    pub(crate) errors: Vec<String>,
    pub(crate) left_in_doubt: usize,
    pub(crate) pauses: Pauses,
    pub(crate) violations: Vec<String>,
}

/// Stops the applications and waits until nothing is unfinished. Returns how much still is after the limit.
pub(crate) async fn quiet(stage: &Stage) -> usize {
    let ends = stage.applications.iter().map(|application| application.order(Deed::End));
    futures::future::join_all(ends).await;
    let deadline = Instant::now() + QUIET_MAX;
    loop {
        let left = left(stage).await;
        if left == Some((0, 0)) {
            return 0;
        }
        if Instant::now() > deadline {
            let Some((prepared, open)) = left else { return 1 };
            stage.tally.note(format!("left: {prepared} prepared branches, {open} open transactions"));
            return prepared + open;
        }
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

/// Counts prepared branches, and open transactions of coordinators. `None`: a database could not be read.
async fn left(stage: &Stage) -> Option<(usize, usize)> {
    let mut prepared = 0;
    for books in &stage.servers.books {
        prepared += books.prepared().await.ok()?.len();
    }
    let open: u64 = stage.coordinators.iter().map(|coordinator| coordinator.status().open).sum();
    Some((prepared, usize::try_from(open).ok()?))
}

/// Counts the commits that their last branch has written, if the log is in a bank and answers soon.
pub(crate) async fn count_last_branches(stage: &Stage) {
    let Servers { log_urls, bank_urls, .. } = &stage.servers;
    let counting = async {
        let mut log = PgConnection::connect(&log_urls[0]).await?;
        sqlx::query_scalar::<_, i64>(COUNT_LAST_BRANCHES).fetch_one(&mut log).await
    };
    if log_urls[0] == bank_urls[0]
        && let Ok(Ok(count)) = tokio::time::timeout(Duration::from_secs(2), counting).await
    {
        stage.tally.lock().last_branches = count.unsigned_abs();
    }
}

/// Asks for unknown outcomes, reads the books and the log, and checks them.
pub(crate) async fn audit(stage: &Stage, left_in_doubt: usize) -> anyhow::Result<Audit> {
    let mut history = History::default();
    for application in &stage.applications {
        history.transfers.extend(journal::read(&application.directory)?);
    }
    read_decisions(stage, &mut history).await?;
    count_last_branches(stage).await;
    settle(stage, &mut history).await?;
    for (place, books) in stage.servers.books.iter().enumerate() {
        let statement = books.statement().await.with_context(|| format!("the books of bank {place}"))?;
        history.statements.push(statement);
    }
    let mut violations = std::mem::take(&mut stage.tally.lock().violations);
    for child in stage.children() {
        let status = child.status();
        if status.violations > 0 {
            violations
                .push(format!("{} reports {} violations of the protocol", child.name, status.violations));
        }
    }
    let panics = stage.log_lines("panicked at");
    violations.extend(panics.into_iter().map(|line| format!("a panic: {line}")));
    violations.extend(checker::check(&history));

    let told = |told: Told| history.transfers.iter().filter(|transfer| transfer.told == Some(told)).count();
    let done: std::collections::HashSet<&str> = history
        .statements
        .iter()
        .flat_map(|statement| statement.lines.iter().map(|line| &*line.leg.key))
        .collect();
    let settled = |as_: Settled| history.settled.values().filter(|settled| **settled == as_).count();
    Ok(Audit {
        transfers: history.transfers.len(),
        committed: done.len(),
        aborted: history.transfers.len().saturating_sub(done.len()),
        unknown_answers: told(Told::Unknown),
        unheard: history.transfers.iter().filter(|transfer| transfer.told.is_none()).count(),
        refused: told(Told::Refused),
        errors: errors(&history.transfers),
        left_in_doubt: left_in_doubt + settled(Settled::Open),
        pauses: pauses::find(&history.transfers, &stage.tally.lock()),
        violations,
    })
}

fn errors(transfers: &[Transfer]) -> Vec<String> {
    let failed =
        transfers.iter().filter(|transfer| matches!(transfer.told, Some(Told::Refused | Told::Unknown)));
    let texts = failed.map(|transfer| format!("{} ({:?}): {}", transfer.key, transfer.shape, transfer.text));
    texts.take(ERRORS_TOLD_MAX).collect()
}

async fn read_decisions(stage: &Stage, history: &mut History) -> anyhow::Result<()> {
    let lost = std::mem::take(&mut *stage.lost_rows());
    let with_gid = |transfer: &Transfer| Some((transfer.id?.gid, transfer.key.clone()));
    let asked: HashMap<_, _> = history.transfers.iter().filter_map(with_gid).collect();
    for (key, decision) in register::read(&stage.servers.log_urls, lost).await? {
        // A transaction that begins at a gateway has no label.
        let Some(key) = key.or_else(|| asked.get(&decision.gid).filter(|_| decision.commit).cloned()) else {
            history.unexpected.push(decision);
            continue;
        };
        // The SDK repeats a one-shot transaction under another gid if it certainly did not start. At most one of them
        // may commit.
        match history.decisions.get(&key) {
            Some(known) if known.commit => history.unexpected.push(decision),
            _ => drop(history.decisions.insert(key, decision)),
        }
    }
    Ok(())
}

/// Asks for the outcome of all transfers whose application does not know it, and of some others.
async fn settle(stage: &Stage, history: &mut History) -> anyhow::Result<()> {
    let urls = stage.coordinator_urls();
    let pactum =
        Arc::new(Pactum::builder_strict(urls).connect().await.context("no coordinator serves at the end")?);
    let mut again = 0;
    let mut questions = Vec::new();
    for transfer in history.transfers.iter().filter(|transfer| transfer.asked) {
        let Some(id) = transfer.id else { continue };
        let heard = matches!(transfer.told, Some(Told::Committed | Told::Aborted | Told::Refused));
        if heard {
            again += 1;
        }
        if !heard || again <= ASKED_AGAIN_MAX {
            questions.push((transfer.key.clone(), id, transfer.branches.clone()));
        }
    }
    let all_until = Instant::now() + SETTLE_ALL_MAX;
    let asking = questions.into_iter().map(|(key, id, branches)| {
        let pactum = Arc::clone(&pactum);
        async move {
            let deadline = all_until.min(Instant::now() + SETTLE_MAX);
            loop {
                match pactum.outcome(id, branches.clone()).await {
                    Ok(Standing::Decided(outcome)) => {
                        let settled =
                            if outcome.is_committed() { Settled::Committed } else { Settled::Aborted };
                        return (key, settled);
                    }
                    Ok(Standing::NoRecord) => return (key, Settled::NoRecord),
                    _ if Instant::now() > deadline => return (key, Settled::Open),
                    _ => tokio::time::sleep(Duration::from_millis(100)).await,
                }
            }
        }
    });
    history.settled =
        futures::stream::iter(asking).buffer_unordered(QUESTIONS).collect::<HashMap<_, _>>().await;
    // If the application of a one-shot transaction was killed, its gid is not known. The log has it under its key.
    for transfer in history.transfers.iter().filter(|transfer| has_unknown_gid(transfer)) {
        let settled = match history.decisions.get(&transfer.key) {
            Some(Decision { commit: true, .. }) => Settled::Committed,
            Some(Decision { commit: false, .. }) => Settled::Aborted,
            None => Settled::NoRecord,
        };
        history.settled.insert(transfer.key.clone(), settled);
    }
    Ok(())
}

fn has_unknown_gid(transfer: &Transfer) -> bool {
    transfer.shape == Shape::OneShot && transfer.told.is_none() && transfer.id.is_none()
}
