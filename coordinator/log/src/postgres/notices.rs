//! Notices the WARNINGs that a server sends with its answers.
//!
//! If the wait for a synchronous standby is cancelled, COMMIT succeeds with a WARNING. The commit is then durable only
//! on this server, and a failover could undo it. So an answer with a WARNING counts as unknown (law 5,
//! `docs/failures.md`, H8). sqlx reports notices only through `tracing` (target `sqlx::postgres::notice`). Statements
//! therefore run under a subscriber that records notices, and passes everything on to the previous subscriber, with
//! that one's filters.
//!
//! Each new connection raises a notice to test this. If notices do not arrive, for example because `tracing` was built
//! without warnings, connecting fails, and no decision is lost.
//!
//! ```text
//!  server ── WARNING ──▶ sqlx ── tracing event ──▶ Listener ──▶ the subscriber before
//!                                                     └──▶ Notices::watch: unknown
//! ```

use std::fmt::Debug;
use std::sync::{Arc, PoisonError, RwLock};
use std::time::Duration;

use tracing::dispatcher::{self, Dispatch};
use tracing::field::{Field, Visit};
use tracing::instrument::WithSubscriber as _;
use tracing::span::{Attributes, Id, Record};
use tracing::subscriber::{Interest, Subscriber};
use tracing::{Event, Level, Metadata};

use super::session::SessionError;

/// The target under which sqlx reports notices.
const TARGET: &str = "sqlx::postgres::notice";

/// The notices of one connection.
#[derive(Debug)]
pub(super) struct Notices {
    seen: Arc<Seen>,
    dispatch: Dispatch,
}

#[derive(Debug)]
struct Seen {
    /// The most severe notice of the current statement.
    latest: RwLock<Option<(Level, String)>>,
    /// The previous subscriber, which gets all events and spans.
    before: RwLock<Dispatch>,
}

impl Notices {
    pub(super) fn new() -> Self {
        let seen = Arc::new(Seen { latest: RwLock::default(), before: RwLock::new(Dispatch::none()) });
        let dispatch = Dispatch::new(Listener { seen: Arc::clone(&seen) });
        Self { seen, dispatch }
    }

    /// Runs a statement. A WARNING, or no answer within `limit`, is an error.
    pub(super) async fn watch<T>(
        &self,
        limit: Duration,
        statement: impl Future<Output = Result<T, sqlx::Error>>,
    ) -> Result<T, SessionError> {
        self.clear();
        let answer = self.listen(limit, statement).await?;
        match self.latest() {
            Some((level, text)) if level <= Level::WARN => Err(SessionError::Warned(text)),
            _ => Ok(answer),
        }
    }

    /// Runs a statement that raises a notice, and returns whether it was noticed.
    pub(super) async fn hears(
        &self,
        limit: Duration,
        statement: impl Future<Output = Result<(), sqlx::Error>>,
    ) -> Result<bool, SessionError> {
        self.clear();
        self.listen(limit, statement).await?;
        Ok(self.latest().is_some())
    }

    async fn listen<T>(
        &self,
        limit: Duration,
        statement: impl Future<Output = Result<T, sqlx::Error>>,
    ) -> Result<T, SessionError> {
        dispatcher::get_default(|current| {
            // Never set a `Listener` here, or events would be passed on for ever.
            if !current.is::<Listener>() {
                *self.seen.before.write().unwrap_or_else(PoisonError::into_inner) = current.clone();
            }
        });
        match tokio::time::timeout(limit, statement).with_subscriber(self.dispatch.clone()).await {
            Ok(answer) => answer.map_err(SessionError::from),
            Err(_elapsed) => Err(SessionError::TimedOut(limit)),
        }
    }

    fn clear(&self) {
        *self.seen.latest.write().unwrap_or_else(PoisonError::into_inner) = None;
    }

    fn latest(&self) -> Option<(Level, String)> {
        self.seen.latest.read().unwrap_or_else(PoisonError::into_inner).clone()
    }
}

impl Seen {
    fn before(&self) -> Dispatch {
        self.before.read().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Keeps the most severe notice.
    fn note(&self, level: Level, text: String) {
        let mut latest = self.latest.write().unwrap_or_else(PoisonError::into_inner);
        match &*latest {
            Some((kept, _)) if *kept <= level => {}
            _ => *latest = Some((level, text)),
        }
    }
}

/// Records notices, and passes everything on to the previous subscriber.
#[derive(Debug)]
struct Listener {
    seen: Arc<Seen>,
}

fn is_notice(metadata: &Metadata<'_>) -> bool {
    metadata.target() == TARGET && *metadata.level() <= Level::INFO
}

impl Subscriber for Listener {
    /// This is called for all callsites of the process. `never` does not disable the others: a callsite is off only if
    /// every subscriber says so.
    fn register_callsite(&self, metadata: &'static Metadata<'static>) -> Interest {
        if is_notice(metadata) { Interest::sometimes() } else { Interest::never() }
    }

    fn max_level_hint(&self) -> Option<tracing::level_filters::LevelFilter> {
        Some(tracing::level_filters::LevelFilter::INFO)
    }

    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        is_notice(metadata) || self.seen.before().enabled(metadata)
    }

    fn event(&self, event: &Event<'_>) {
        if is_notice(event.metadata()) {
            let mut text = Text(String::new());
            event.record(&mut text);
            self.seen.note(*event.metadata().level(), text.0);
        }
        let before = self.seen.before();
        if before.enabled(event.metadata()) {
            before.event(event);
        }
    }

    fn new_span(&self, span: &Attributes<'_>) -> Id {
        self.seen.before().new_span(span)
    }

    fn record(&self, span: &Id, values: &Record<'_>) {
        self.seen.before().record(span, values);
    }

    fn record_follows_from(&self, span: &Id, follows: &Id) {
        self.seen.before().record_follows_from(span, follows);
    }

    fn enter(&self, span: &Id) {
        self.seen.before().enter(span);
    }

    fn exit(&self, span: &Id) {
        self.seen.before().exit(span);
    }

    fn clone_span(&self, span: &Id) -> Id {
        self.seen.before().clone_span(span)
    }

    fn try_close(&self, span: Id) -> bool {
        self.seen.before().try_close(span)
    }
}

/// Reads an event's message.
struct Text(String);

impl Visit for Text {
    fn record_debug(&mut self, field: &Field, value: &dyn Debug) {
        if field.name() == "message" {
            self.0 = format!("{value:?}");
        }
    }

    fn record_str(&mut self, field: &Field, value: &str) {
        if field.name() == "message" {
            value.clone_into(&mut self.0);
        }
    }
}
