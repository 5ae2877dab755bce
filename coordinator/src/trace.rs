//! Tracing spans for the part that this coordinator has in a transaction.
//!
//! ```text
//!  application's span ─▶ transaction ─┬─ prepare (each branch) ─▶ participant's span
//!                                     ├─ decide
//!                                     └─ commit or abort (each branch)
//!
//!  a commit that another coordinator left:  recover ── linked to ──▶ application's span
//! ```
//!
//! A transaction is traced if its application sent a W3C `traceparent` with the *sampled* flag, and a [`Tracer`] is
//! set. Each Prepare then carries the `traceparent` of its own span, which becomes the parent of the participant's
//! spans.
//!
//! Spans are passed on as plain data, so shards need no tracing library. The tracer decides how to export them.

use std::fmt;
use std::sync::Arc;
use std::time::SystemTime;

/// The globally unique id of a span.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct SpanRef {
    /// The trace's id.
    pub trace: [u8; 16],
    /// The span's id within the trace.
    pub span: [u8; 8],
}

impl SpanRef {
    /// Reads a `traceparent` (W3C Trace Context, section 3.2); `None` if it is malformed or not sampled.
    pub(crate) fn sampled(traceparent: &str) -> Option<Self> {
        let mut parts = traceparent.split('-');
        let (version, trace, span, flags) = (parts.next()?, parts.next()?, parts.next()?, parts.next()?);
        let is_known = version.len() == 2 && version != "ff" && flags.len() == 2;
        if !is_known || trace.len() != 32 || span.len() != 16 {
            return None;
        }
        let flags = u8::from_str_radix(flags, 16).ok()?;
        let trace = u128::from_str_radix(trace, 16).ok()?;
        let span = u64::from_str_radix(span, 16).ok()?;
        let is_sampled = flags & 1 == 1 && trace != 0 && span != 0;
        is_sampled.then(|| Self { trace: trace.to_be_bytes(), span: span.to_be_bytes() })
    }

    /// Formats it as a `traceparent`.
    pub(crate) fn traceparent(&self) -> String {
        let (trace, span) = (u128::from_be_bytes(self.trace), u64::from_be_bytes(self.span));
        format!("00-{trace:032x}-{span:016x}-01")
    }

    /// A new span id in the same trace.
    pub(crate) fn child(&self) -> Self {
        Self { trace: self.trace, span: draw() }
    }

    /// A span id in a new trace.
    pub(crate) fn root() -> Self {
        Self { trace: rand::random::<u128>().max(1).to_be_bytes(), span: draw() }
    }
}

/// An id of zeros only is invalid.
fn draw() -> [u8; 8] {
    rand::random::<u64>().max(1).to_be_bytes()
}

/// The role of a span, as in OpenTelemetry.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum SpanKind {
    /// Handles a call of an application.
    Server,
    /// Calls a participant.
    Client,
    /// Neither.
    Internal,
}

/// A span, as plain data.
#[derive(Clone, Debug)]
pub struct Span {
    /// Its id.
    pub id: SpanRef,
    /// The parent span; `None` for a root.
    pub parent: Option<[u8; 8]>,
    /// Whether the parent belongs to another process.
    pub parent_is_remote: bool,
    /// Related spans in other traces.
    pub links: Vec<SpanRef>,
    /// What was done.
    pub name: &'static str,
    /// Its role.
    pub kind: SpanKind,
    /// Its start, by this machine's clock.
    pub start: SystemTime,
    /// Its end.
    pub end: SystemTime,
    /// Further facts: gid, branch, resource, outcome.
    pub attributes: Vec<(&'static str, String)>,
    /// The error; `None` after success. An abort that was asked for is not an error.
    pub error: Option<String>,
}

/// A span that a [`Tracer`] has started.
pub struct Started {
    /// Its id, which its children and the participants get as their parent.
    pub id: SpanRef,
    /// Gets the whole span when it has ended. It is dropped instead if the coordinator does not learn the outcome.
    pub end: Box<dyn FnOnce(Span) + Send + Sync>,
}

impl fmt::Debug for Started {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Started").field("id", &self.id).finish_non_exhaustive()
    }
}

type Start = Arc<dyn Fn(&Span) -> Started + Send + Sync>;

/// Receives spans; the default ignores them.
#[derive(Clone, Default)]
pub struct Tracer(Option<Start>);

impl Tracer {
    /// A tracer that passes each span to `take` when it has ended. `take` must not block: it runs on the task that
    /// serves a share of all transactions.
    pub fn new(take: impl Fn(Span) + Send + Sync + 'static) -> Self {
        let take = Arc::new(take);
        Self::with_start(move |span| {
            let take = Arc::clone(&take);
            Started { id: span.id, end: Box::new(move |span| take(span)) }
        })
    }

    /// A tracer for a library that draws the ids itself. `start` gets each span when it begins, without its end and its
    /// result. It must not block either.
    pub fn with_start(start: impl Fn(&Span) -> Started + Send + Sync + 'static) -> Self {
        Self(Some(Arc::new(start)))
    }

    /// Whether it receives spans, unlike the default.
    pub fn is_on(&self) -> bool {
        self.0.is_some()
    }

    pub(crate) fn start(&self, span: &Span) -> Started {
        match &self.0 {
            Some(start) => start(span),
            None => Started { id: span.id, end: Box::new(drop) },
        }
    }
}

impl fmt::Debug for Tracer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(if self.0.is_some() { "Tracer(..)" } else { "Tracer(none)" })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_traceparent_reads_back_and_one_that_is_not_sampled_traces_nothing() {
        let text = "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01";
        assert_eq!(SpanRef::sampled(text).unwrap().traceparent(), text);
        for not in [
            "",
            "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-00",
            "00-00000000000000000000000000000000-b7ad6b7169203331-01",
            "00-0af7651916cd43dd8448eb211c80319c-0000000000000000-01",
            "ff-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01",
            "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331",
            "00-0af7651916cd43dd8448eb211c8031-b7ad6b7169203331-01",
        ] {
            assert_eq!(SpanRef::sampled(not), None, "{not:?}");
        }
    }
}
