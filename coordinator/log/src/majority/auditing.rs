//! The audit on several servers.
//!
//! Each server has a chain of its own, so that servers need not agree on the next number. An entry is added to the chain of
//! the first server that accepts it, and then copied to the others. It is acknowledged when a majority has it. A server
//! that was away or is new gets what it lacks before the next entry is added, and when it is healed.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::founding::at;
use super::merging;
use super::server::{Servers, Told, answers};
use crate::audit::{UNENDED_MAX, storable};
use crate::postgres::PostgresLog;
use crate::{AuditDraft, AuditEntry, AuditPage, DecisionLog as _, DecisionLogError};

/// Entries of the servers that answer, by their numbers.
pub(super) async fn page(
    servers: &Servers,
    page: AuditPage,
    limit: u32,
) -> Result<Vec<AuditEntry>, DecisionLogError> {
    let told = servers.ask_patiently(move |log, _| async move { log.audit(page, limit).await }).await?;
    Ok(merge(answers(told), page, limit))
}

/// The same of all servers. An entry may be on one alone: another was replaced, or an older version has written it.
pub(super) async fn whole(
    servers: &Servers,
    after: u64,
    limit: u32,
) -> Result<Vec<AuditEntry>, DecisionLogError> {
    let page = AuditPage::After(after);
    let each = servers.all().iter().map(|server| async move {
        let entries = server.ask(|log| async move { log.audit(page, limit).await }).await;
        entries.map_err(|error| DecisionLogError::Refused {
            setting: "a server of the log",
            found: format!("missing, {server} ({})", server.why(&error)),
            remedy: "the whole audit needs every server, since one may hold the only copy of an entry; start it, or give an \
                     empty database if its data is lost",
        })
    });
    Ok(merge(futures::future::try_join_all(each).await?, page, limit))
}

/// Equal entries count once. If servers differ in an entry, all versions are shown, so that a check finds the damage.
fn merge(pages: Vec<Vec<AuditEntry>>, page: AuditPage, limit: u32) -> Vec<AuditEntry> {
    let mut versions: BTreeMap<u64, Vec<AuditEntry>> = BTreeMap::new();
    for entry in pages.into_iter().flatten() {
        let known = versions.entry(entry.number).or_default();
        if !known.contains(&entry) {
            known.push(entry);
        }
    }
    let mut entries: Vec<AuditEntry> = versions.into_values().flatten().collect();
    if let AuditPage::Before(_) = page {
        entries.sort_by_key(|entry| Reverse(entry.number));
    }
    entries.truncate(limit as usize);
    entries
}

/// Acts without an end on any server.
pub(super) async fn unended(servers: &Servers) -> Result<Vec<AuditEntry>, DecisionLogError> {
    let pages = answers(servers.ask_patiently(|log, _| async move { log.unended_audits().await }).await?);
    // A server that has missed the start of a coordinator takes it for ended.
    let numbers = pages.iter().map(|page| page.iter().map(|entry| entry.number).collect());
    let mut numbers: Vec<u64> = merging::by_too_many(servers.count(), numbers);
    if !numbers.is_empty() {
        let asked = numbers.clone();
        let ask = move |log: Arc<PostgresLog>, _| {
            let asked = asked.clone();
            async move { log.ended_audits(asked).await }
        };
        let ended: BTreeSet<u64> = answers(servers.ask_patiently(ask).await?).into_iter().flatten().collect();
        numbers.retain(|number| !ended.contains(number));
    }
    let mut entries = merge(pages, AuditPage::After(0), u32::MAX);
    entries.retain(|entry| numbers.contains(&entry.number));
    entries.truncate(UNENDED_MAX as usize);
    Ok(entries)
}

/// Adds an entry on a majority of the servers or more.
pub(super) async fn append(servers: &Servers, draft: &AuditDraft) -> Result<AuditEntry, DecisionLogError> {
    let draft = storable(draft)?;
    // A server that went back in time gets the end of its chain back. One that fails here must not stop an operator.
    let digests = servers.ask_patiently(|log, _| async move { log.audit_digests().await }).await?;
    drop(level(servers, digests).await);
    let entry = add_to_a_chain(servers, &draft).await?;
    let copy = entry.clone();
    let keep = move |log: Arc<PostgresLog>, _| {
        let copy = copy.clone();
        async move { log.keep_audit(vec![copy]).await }
    };
    // Whatever the cause is, the entry may be read later.
    let unknown = |error: DecisionLogError| DecisionLogError::Database(crate::causes::chain(&error).into());
    servers.ask_patiently(keep).await.map_err(unknown)?;
    Ok(entry)
}

async fn add_to_a_chain(servers: &Servers, draft: &AuditDraft) -> Result<AuditEntry, DecisionLogError> {
    let mut failure = None;
    for server in servers.all() {
        match server.ask(|log| async move { log.append_audit(draft).await }).await {
            Ok(entry) => return Ok(entry),
            Err(error @ DecisionLogError::Database(_)) => failure = Some(error),
            Err(error) => failure = failure.or(Some(error)),
        }
    }
    Err(failure.unwrap_or_else(|| DecisionLogError::Database("no server of the log answers".into())))
}

/// Gives every server all entries.
pub(super) async fn copy(servers: &Servers) -> Result<(), DecisionLogError> {
    let digests = servers.ask_all(|log| async move { log.audit_digests().await }).await?;
    level(servers, Told::of_all(digests)).await
}

/// Gives each of the servers with these digests what the others have. It goes on without a server that fails, and returns
/// its error in the end.
async fn level(
    servers: &Servers,
    mut digests: Vec<Told<BTreeMap<i64, Vec<u8>>>>,
) -> Result<(), DecisionLogError> {
    let parts: BTreeSet<i64> = digests.iter().flat_map(|told| told.answer.keys()).copied().collect();
    let mut failure = None;
    for part in parts {
        if digests.iter().all(|told| told.answer.get(&part) == digests[0].answer.get(&part)) {
            continue;
        }
        let places: Vec<usize> = digests.iter().map(|told| told.place).collect();
        for (place, error) in level_part(servers, places, part).await {
            digests.retain(|told| told.place != place);
            failure = Some(at(&servers.all()[place].to_string(), error));
        }
    }
    failure.map_or(Ok(()), Err)
}

/// Returns the errors of the servers that failed, with their places.
async fn level_part(servers: &Servers, places: Vec<usize>, part: i64) -> Vec<(usize, DecisionLogError)> {
    let key = |entry: &AuditEntry| (entry.number, entry.hash.0);
    let (mut all, mut held, mut failures) = (BTreeMap::new(), Vec::new(), Vec::new());
    for place in places {
        match servers.all()[place].ask(|log| async move { log.audit_part(part).await }).await {
            Ok(entries) => {
                held.push((place, entries.iter().map(key).collect::<BTreeSet<_>>()));
                for entry in entries {
                    // An entry that was changed on one server is not passed on, if another one has the original.
                    if !all.get(&key(&entry)).is_some_and(AuditEntry::is_whole) {
                        all.insert(key(&entry), entry);
                    }
                }
            }
            Err(error) => failures.push((place, error)),
        }
    }
    for (place, held) in held {
        let lacking: Vec<AuditEntry> =
            all.values().filter(|entry| !held.contains(&key(entry))).cloned().collect();
        if !lacking.is_empty()
            && let Err(error) =
                servers.all()[place].ask(|log| async move { log.keep_audit(lacking).await }).await
        {
            failures.push((place, error));
        }
    }
    failures
}
