//! Exchanges *notes* (small status records in the log) with the other coordinators, so that each can show the state of
//! the whole cluster. See [`crate::admin::health`]. A *mark* is a note about a one-time event, such as a protocol violation.
//! It is listed as a problem until an operator dismisses it.
//!
//! A note is written only when it has changed, so an idle cluster costs the log one read a minute.

mod durable;
mod elsewhere;
mod own;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use pactum_proto::v1;
use pactum_timers::coordinator::{LOG_PATIENCE, NOTES_PERIOD};
use prost::Message as _;
use tokio::sync::Mutex;
use tokio::time::{sleep, timeout};

use crate::admin::Admin;
use crate::admin::actions::by_hand::ByHand;
use crate::admin::health::{Board, vanished};
use crate::decision_log::causes::chain;
use crate::decision_log::notes::NoteChanges;
use crate::decision_log::{DecisionLog, DecisionLogError};
use crate::status::kind::{TRANSACTIONS_FAILING, VIOLATION, host_of, plain_name};
use crate::status::note::{self, Cluster, MARK, NODE, NodeNote};

/// The notes are read at least this often, so that we notice if the log has lost them.
const READ_EVERY: Duration = Duration::from_mins(1);

/// The maximum number of marks in the log. Further marks would tell an operator nothing new.
const MARKS_MAX: usize = 2000;

/// The state that this coordinator needs to write and read notes.
#[derive(Debug)]
pub(crate) struct NoteKeeper {
    pub(in crate::admin) board: Board,
    pub(in crate::admin) by_hand: ByHand,
    /// The description of this process.
    node: v1::Node,
    /// The mutex is held for the whole of an exchange, so that exchanges do not overlap.
    exchanged: Mutex<Exchanged>,
}

/// What this coordinator remembers from its last exchange of notes.
#[derive(Debug, Default)]
struct Exchanged {
    /// This coordinator's count of protocol violations at the last exchange. If the count has risen since, the new
    /// violations must be reported in the log.
    violations: u64,
    /// Whether a note about a vanished process was too recent to act on, so that the next exchange must read the notes
    /// again.
    must_look_again: bool,
    open_marks: durable::OpenMarks,
}

impl NoteKeeper {
    /// `role` says what kind of process this is, and `address` is where it can be reached. See [`v1::Node`].
    pub(crate) fn new(log: Arc<dyn DecisionLog>, role: &str, address: String) -> Self {
        let name = plain_name(&pactum_guards::process::name());
        let node = v1::Node {
            host: host_of(&name),
            name,
            role: role.to_owned(),
            version: env!("CARGO_PKG_VERSION").to_owned(),
            address,
            since: Some(SystemTime::now().into()),
            ..v1::Node::default()
        };
        Self { board: Board::new(log), by_hand: ByHand::default(), node, exchanged: Mutex::default() }
    }
}

impl Admin {
    /// Keeps the notes up to date for as long as the coordinator runs.
    pub(crate) async fn keep_notes(self) {
        // Delay the first exchange by a quarter of the period. With the default timers, exchanges then fall between two
        // of the coordinator's heartbeats to the log, so that both can use the same connection.
        sleep(NOTES_PERIOD.get() / 4).await;
        loop {
            self.exchange_notes(READ_EVERY).await;
            self.notice_finished_by_hand().await;
            drop(timeout(NOTES_PERIOD.get(), self.registry.incidents.happened.notified()).await);
        }
    }

    /// Removes this coordinator's note, so that the others do not mistake its shutdown for a crash. Call this only
    /// while the coordinator drains (finishes its open work before it stops).
    pub(crate) async fn remove_own_note(&self) {
        self.exchange_notes(Duration::MAX).await;
    }

    /// Writes the notes that have changed, and returns the state of the cluster. The other coordinators' notes are read
    /// again if the cached ones are older than `age_max`. If the exchange fails, the result contains a problem that
    /// says why.
    pub(in crate::admin) async fn exchange_notes(&self, age_max: Duration) -> Cluster {
        if !self.lifecycle.is_log_available() {
            return self.cluster(self.own_note().await);
        }

        let why = match timeout(LOG_PATIENCE.get(), self.exchange(age_max)).await {
            Ok(Ok(cluster)) => return cluster,
            Ok(Err(error)) => chain(&error),
            Err(_elapsed) => String::from("the log did not answer in time"),
        };
        tracing::debug!(error = why, "the notes for operators were not exchanged");

        let mut own = self.own_note().await;
        own.observed.push(self.notes_not_exchanged(&why));
        self.cluster(own)
    }

    /// Reads the notes and writes the changes. Cancelling this is safe, because the next call repeats the unfinished
    /// work.
    async fn exchange(&self, age_max: Duration) -> Result<Cluster, DecisionLogError> {
        let (board, registry) = (&self.notes.board, &self.registry);
        let mut exchanged = self.notes.exchanged.lock().await;
        let own = self.own_note().await;
        let (departed, incidents) = (registry.departures.unnoted(), registry.incidents.unmarked());
        let violations = self.shards.violations();
        let has_news = exchanged.must_look_again
            || violations > exchanged.violations
            || own.coordinators > 1 && self.metrics.failures().is_counting()
            || !(departed.is_empty() && incidents.is_empty())
            || self.change_of(&own).is_some();
        if !has_news && board.is_newer_than(age_max) {
            return Ok(self.cluster(own));
        }

        board.read().await?;
        let mut cluster = self.cluster(own);
        self.end_failures_that_others_disprove(&mut cluster);
        let mut marks = incidents.clone();
        marks.extend(
            (violations > exchanged.violations).then(|| self.violation(&cluster, violations)).flatten(),
        );
        let ids = marks.values().map(|mark| mark.id.clone()).collect::<BTreeSet<_>>();
        let mut changes = self.new_marks(&cluster, marks);
        durable::record(&*self.log, &self.notes.node.name, &Vec::from_iter(ids).join(" "), &changes).await?;
        let (open, known) = (exchanged.open_marks.read(&*self.log).await?, board.notes());
        changes.extend(open.clone().into_iter().filter(|(name, _)| !known.contains_key(name)));
        changes.extend(self.change_of(&cluster.own).map(|content| (board.own_name.clone(), content)));

        // Ignore participants inside this process. The process is still running, so they have not vanished.
        let outside =
            departed.values().filter(|gone| gone.node.name != self.notes.node.name).cloned().collect();
        let (of_vanished, must_look_again) = vanished::update(&cluster, self.ended_nodes(), outside);
        changes.extend(of_vanished);

        board.write(changes).await?;
        registry.departures.noted(&departed);
        registry.incidents.marked(&incidents);
        exchanged.open_marks.restored();
        (exchanged.violations, exchanged.must_look_again) = (violations, must_look_again);
        Ok(self.cluster(cluster.own))
    }

    /// Transactions are not failing at a resource while another coordinator commits there.
    fn end_failures_that_others_disprove(&self, cluster: &mut Cluster) {
        let commits =
            |resource: &str| cluster.others.iter().flat_map(|note| &note.committing).any(|it| it == resource);
        self.metrics.failures().forget(|series| commits(series.resource()));
        cluster
            .own
            .observed
            .retain(|problem| !(TRANSACTIONS_FAILING.includes(problem) && commits(&problem.part)));
    }

    fn cluster(&self, own: NodeNote) -> Cluster {
        let board = &self.notes.board;
        Cluster::new(own, &board.own_name, &board.notes(), |incarnation| self.is_running(incarnation))
    }

    fn is_running(&self, incarnation: &[u8]) -> bool {
        self.lifecycle.members().iter().any(|member| member.incarnation.as_uuid().as_bytes() == incarnation)
    }

    /// Returns the notes of other coordinators that are no longer running. Returns none while this coordinator is
    /// shutting down or is not registered in the log, because it cannot tell then which others are running.
    fn ended_nodes(&self) -> Vec<note::DecodedNote<NodeNote>> {
        let board = &self.notes.board;
        let can_tell = self.lifecycle.own().is_some() && !self.lifecycle.is_draining();
        let mut nodes = note::read::<NodeNote>(&board.notes(), NODE);
        nodes.retain(|node| {
            can_tell && node.name != board.own_name && !self.is_running(&node.content.incarnation)
        });
        nodes
    }

    /// Returns the new content of this coordinator's note, or `None` if there is nothing to write.
    fn change_of(&self, own: &NodeNote) -> Option<Vec<u8>> {
        let board = &self.notes.board;
        let stored = board.notes().remove(&board.own_name).map_or_default(|note| note.content);
        let content = if self.lifecycle.is_draining() {
            Vec::new()
        } else {
            self.lifecycle.own().map(|_| own.encode_to_vec())?
        };
        (content != stored).then_some(content)
    }

    /// Creates a mark that reports new protocol violations. Returns `None` if the log already has such a mark for this
    /// process, and no operator has dismissed it.
    fn violation(&self, cluster: &Cluster, count: u64) -> Option<(String, v1::Problem)> {
        let v1::Node { name, host, .. } = &self.notes.node;
        let cause =
            format!("{name} has noticed a violation of the protocol, by a participant, the log or itself");
        let mark = v1::Problem { host: host.clone(), ..VIOLATION.at(name, &cause) };
        let is_new = cluster.marks.iter().all(|other| other.content.id != mark.id);
        is_new.then(|| (format!("{MARK}{}/{}/{count}", mark.id, self.notes.board.own_name), mark))
    }

    /// Selects the marks that are not in the log yet. The same event can be reported repeatedly, and to several
    /// coordinators. Its mark is written only once, so that a dismissed mark does not come back.
    fn new_marks(&self, cluster: &Cluster, marks: BTreeMap<String, v1::Problem>) -> NoteChanges {
        let known = self.notes.board.notes();
        let new = marks.into_iter().filter(|(name, _)| !known.contains_key(name));
        let room = MARKS_MAX.saturating_sub(cluster.marks.len());
        new.take(room).map(|(name, mark)| (name, mark.encode_to_vec())).collect()
    }
}
