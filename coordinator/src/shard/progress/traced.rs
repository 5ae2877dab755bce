//! Records the tracing spans of open transactions in the coordinator.
//!
//! An application names its own span in a W3C `traceparent`. It sends that when it begins, commits or submits a
//! transaction, or when it sends the transaction's details, such as its name. The coordinator's spans always start
//! later, with the first message to a branch, so that they cover the same work however the application began the
//! transaction.

use std::time::SystemTime;

use pactum_core::coordinator::TransactionOutcome;
use pactum_core::id::{Branch, BranchId, Gid};
use pactum_core::time::Timestamp;

use super::TransactionProgress;
use crate::trace::{Span, SpanKind, SpanRef, Started, Tracer};

impl TransactionProgress {
    /// Records the application's span as the parent of the transaction's span. A later call replaces the parent, unless
    /// the transaction's span has already started.
    pub(in crate::shard) fn trace_beneath(&mut self, gid: Gid, traceparent: &str) {
        if self.spans.tracer.is_on()
            && let Some(parent) = SpanRef::sampled(traceparent)
            && self.traced.get(&gid).is_none_or(|traced| traced.own.is_none())
        {
            self.traced.insert(gid, Traced::new(gid, Origin::Application(parent)));
            self.newly_traced.push(gid);
        }
    }

    /// Starts tracing a committed transaction that was recovered from the log. `traceparent` comes from the
    /// transaction's record in the log.
    pub(super) fn trace_recovered(&mut self, gid: Gid, traceparent: &str) {
        if self.spans.tracer.is_on()
            && let Some(original) = SpanRef::sampled(traceparent)
        {
            self.traced.insert(gid, Traced::new(gid, Origin::Recovery(original)));
        }
    }

    /// Forgets the `traceparent` of each request that did not lead to an open transaction. Call this only after all
    /// commands of the protocol's state machine were recorded, because recording them is what adds a transaction to
    /// `self.open`.
    pub(in crate::shard) fn forget_unused_traces(&mut self) {
        for gid in self.newly_traced.drain(..).filter(|gid| !self.open.contains_key(gid)) {
            self.traced.remove(&gid);
        }
    }

    /// If the transaction is traced, calls `tell` with the transaction's spans.
    pub(super) fn trace(&mut self, gid: Gid, tell: impl FnOnce(&mut Traced, &Spans)) {
        if let Some(traced) = self.traced.get_mut(&gid) {
            tell(traced, &self.spans);
        }
    }

    /// Ends the spans of a transaction that is over.
    pub(super) fn end_trace(&mut self, gid: Gid, outcome: Option<&TransactionOutcome>, now: Timestamp) {
        if !self.traced.is_empty()
            && let Some(traced) = self.traced.remove(&gid)
            && let Some(outcome) = outcome
        {
            traced.over(outcome, &self.spans, now);
        }
    }

    /// If the transaction is traced, returns the `traceparent` of this branch's prepare span. The Prepare message
    /// carries it instead of the application's `traceparent`.
    pub(in crate::shard) fn traceparent(&self, gid: Gid, branch: BranchId) -> Option<String> {
        let traced = self.traced.get(&gid)?;
        Some(traced.children[traced.place("prepare", Some(branch))?].1.span.id.traceparent())
    }
}

/// Starts and ends spans. It also converts the coordinator's internal timestamps into the time of day, which spans
/// need.
#[derive(Debug)]
pub(super) struct Spans {
    tracer: Tracer,
    /// The time of day at which the coordinator's internal timestamps are zero.
    origin: SystemTime,
}

/// A span that has not ended.
#[derive(Debug)]
struct OpenSpan {
    span: Span,
    started: Started,
}

impl Spans {
    /// `now` is the current time as an internal timestamp. It ties these timestamps to the time of day.
    pub(super) fn new(tracer: Tracer, now: Timestamp) -> Self {
        let today = SystemTime::now();
        Self { tracer, origin: today.checked_sub(now.since_origin()).unwrap_or(today) }
    }

    /// Builds a span that begins now. The span is not passed to the tracer yet.
    fn draft(&self, name: &'static str, parent: Option<SpanRef>, now: Timestamp) -> Span {
        let start = self.origin + now.since_origin();
        Span {
            id: parent.as_ref().map_or_else(SpanRef::root, SpanRef::child),
            parent: parent.map(|parent| parent.span),
            parent_is_remote: false,
            links: Vec::new(),
            name,
            kind: SpanKind::Internal,
            start,
            end: start,
            attributes: Vec::new(),
            error: None,
        }
    }

    fn start(&self, span: Span) -> OpenSpan {
        let started = self.tracer.start(&span);
        OpenSpan { span: Span { id: started.id, ..span }, started }
    }

    fn end(&self, open: OpenSpan, result: (&'static str, &str), error: Option<&str>, now: Timestamp) {
        let OpenSpan { mut span, started } = open;
        span.attributes.push((result.0, result.1.to_owned()));
        (started.end)(Span {
            end: self.origin + now.since_origin(),
            error: error.map(str::to_owned),
            ..span
        });
    }
}

/// One traced transaction.
#[derive(Debug)]
pub(super) struct Traced {
    gid: Gid,
    origin: Origin,
    own: Option<OpenSpan>,
    /// The open child spans, each with its branch. The span of the decision has no branch.
    children: Vec<(Option<BranchId>, OpenSpan)>,
}

/// How the application's span is related to the transaction's span.
#[derive(Clone, Copy, Debug)]
enum Origin {
    /// The application's span is the parent.
    Application(SpanRef),
    /// The transaction was recovered from the log. The application's span ended long ago, so a new trace starts and
    /// links to it.
    Recovery(SpanRef),
}

impl Traced {
    fn new(gid: Gid, origin: Origin) -> Self {
        Self { gid, origin, own: None, children: Vec::new() }
    }

    /// Moves the span of the whole transaction out of `self`, or starts that span if there is none yet.
    fn take_own(&mut self, spans: &Spans, now: Timestamp) -> OpenSpan {
        self.own.take().unwrap_or_else(|| {
            let span = match self.origin {
                Origin::Application(parent) => Span {
                    kind: SpanKind::Server,
                    parent_is_remote: true,
                    ..spans.draft("pactum transaction", Some(parent), now)
                },
                Origin::Recovery(original) => {
                    Span { links: vec![original], ..spans.draft("pactum recover", None, now) }
                }
            };
            spans.start(Span { attributes: vec![("pactum.gid", self.gid.to_string())], ..span })
        })
    }

    /// Begins a child span, unless an earlier attempt has already begun it. A branch that is only a placeholder for a
    /// call to another service gets no span.
    pub(super) fn begin(
        &mut self,
        name: &'static str,
        branch: Option<&Branch>,
        spans: &Spans,
        now: Timestamp,
    ) {
        let id = branch.map(|branch| branch.id);
        if id.is_some_and(BranchId::is_for_call) || self.place(name, id).is_some() {
            return;
        }

        let own = self.take_own(spans, now);
        let mut span = spans.draft(name, Some(own.span.id), now);
        self.own = Some(own);
        if let Some(branch) = branch {
            span.kind = SpanKind::Client;
            span.attributes.push(("pactum.branch", branch.id.to_string()));
            span.attributes.push(("pactum.resource", branch.resource.to_string()));
        }
        self.children.push((id, spans.start(span)));
    }

    fn place(&self, name: &str, branch: Option<BranchId>) -> Option<usize> {
        self.children.iter().position(|(of, open)| open.span.name == name && *of == branch)
    }

    /// Ends a child span, with an error if it failed.
    pub(super) fn end(
        &mut self,
        name: &'static str,
        branch: Option<BranchId>,
        how: &str,
        error: Option<&str>,
        spans: &Spans,
        now: Timestamp,
    ) {
        if let Some(place) = self.place(name, branch) {
            spans.end(self.children.swap_remove(place).1, ("pactum.result", how), error, now);
        }
    }

    /// Ends the transaction's span and all open child spans.
    fn over(mut self, outcome: &TransactionOutcome, spans: &Spans, now: Timestamp) {
        let (how, reason, error) = match outcome {
            TransactionOutcome::Committed { read_only: true, .. } => ("committed, read-only", None, None),
            TransactionOutcome::Committed { .. } => ("committed", None, None),
            TransactionOutcome::Aborted { reason, .. } => {
                ("aborted", Some(reason.without_values().message), None)
            }
            TransactionOutcome::Forgotten => ("forgotten", None, Some("forgotten")),
            TransactionOutcome::Pending | TransactionOutcome::Unknown | TransactionOutcome::NoRecord => {
                return;
            }
        };

        let mut own = self.take_own(spans, now);
        own.span.attributes.extend(reason.map(|reason| ("pactum.reason", reason.to_string())));
        for (_, child) in self.children {
            spans.end(child, ("pactum.result", "not awaited"), None, now);
        }
        spans.end(own, ("pactum.outcome", how), error, now);
    }
}
