//! Reads the WARNINGs that a PostgreSQL server sends along with an answer.
//!
//! If the wait for a synchronous standby is cancelled, `PREPARE TRANSACTION`, `COMMIT PREPARED` and `COMMIT` still
//! return success, with a WARNING. The change is then durable on this server only, and a failover would lose it. So a
//! warning makes the result unknown (law 5, `docs/evidence/failures.md`, H8).
//!
//! sqlx reports notices only to `tracing`. Important statements therefore run under our own subscriber, which notes
//! them and passes all events on to the previous one.
//!
//! ```text
//!  server ── WARNING ──▶ sqlx ── tracing event ──▶ Listener ──▶ the subscriber before
//!                                                     └──▶ with_warning
//! ```

use std::cell::RefCell;
use std::fmt::Debug;
use std::future::poll_fn;
use std::pin::pin;
use std::sync::OnceLock;
use std::task::Poll;

use sqlx::PgConnection;
use tracing::dispatcher::{self, Dispatch};
use tracing::field::{Field, Visit};
use tracing::level_filters::{LevelFilter, STATIC_MAX_LEVEL};
use tracing::span::{Attributes, Id, Record};
use tracing::subscriber::{Interest, Subscriber};
use tracing::{Event, Level, Metadata};

/// The target of sqlx's events for notices.
const TARGET: &str = "sqlx::postgres::notice";

/// Whether warnings can be read. `tracing` may have been built without them.
pub fn can_hear() -> bool {
    STATIC_MAX_LEVEL >= LevelFilter::WARN
}

/// Runs a future that talks over a connection of sqlx. Returns its output, and the first WARNING that a server sent to
/// it. Warnings of tasks that it spawns are not seen. Calls may be nested.
///
/// In a program without a subscriber this has a lasting effect: `tracing` stops sending events to the `log` crate.
pub async fn with_warning<T>(talk: impl Future<Output = T>) -> (T, Option<String>) {
    let (output, heard) = hear(talk).await;
    (output, heard.warning)
}

/// Raises a notice on this connection, and returns whether it was seen. It is no warning, since servers log those. Only
/// if this build of `tracing` lacks the INFO level, a warning is used.
///
/// # Errors
/// The statement failed.
pub async fn arrive(connection: &mut PgConnection) -> Result<bool, sqlx::Error> {
    let sql = if STATIC_MAX_LEVEL >= LevelFilter::INFO {
        "DO $$ BEGIN RAISE NOTICE 'pactum checks that notices reach it'; END $$"
    } else {
        "DO $$ BEGIN RAISE WARNING 'pactum checks that warnings reach it'; END $$"
    };
    let (answer, heard) = hear(sqlx::raw_sql(sql).execute(connection)).await;
    answer.map(|_| heard.any)
}

/// The notices that a future got.
#[derive(Default)]
struct Heard {
    any: bool,
    /// The first warning.
    warning: Option<String>,
}

impl Heard {
    fn add(&mut self, later: &Self) {
        self.any |= later.any;
        if self.warning.is_none() {
            self.warning.clone_from(&later.warning);
        }
    }
}

/// One poll of a future under our subscriber.
struct Polled {
    /// The previous subscriber, which gets all events and spans.
    before: Dispatch,
    heard: Heard,
}

thread_local! {
    /// The innermost poll on this thread.
    static POLLED: RefCell<Option<Polled>> = const { RefCell::new(None) };
}

async fn hear<T>(talk: impl Future<Output = T>) -> (T, Heard) {
    let (mut talk, mut heard) = (pin!(talk), Heard::default());
    let output = poll_fn(|context| {
        let mut polled = Poll::Pending;
        listen(&mut heard, &mut || polled = talk.as_mut().poll(context));
        polled
    })
    .await;
    (output, heard)
}

/// Runs one poll under our subscriber. Not generic, since there are hundreds of statements.
fn listen(heard: &mut Heard, poll: &mut dyn FnMut()) {
    // Two subscribers, because `tracing` asks each of them about an event only if there are several. With one, it
    // asks the subscriber that is current when the event first occurs. A warning on another connection could then
    // switch the event off for good.
    static LISTENERS: OnceLock<[Dispatch; 2]> = OnceLock::new();
    let [listener, _] = LISTENERS.get_or_init(|| [Dispatch::new(Listener), Dispatch::new(Listener)]);
    let before = current().unwrap_or_else(before);
    let _leave = Leave { outer: POLLED.replace(Some(Polled { before, heard: Heard::default() })), heard };
    dispatcher::with_default(listener, poll);
}

/// Ends a poll, also after a panic. What it heard counts for the poll around it too.
struct Leave<'a> {
    outer: Option<Polled>,
    heard: &'a mut Heard,
}

impl Drop for Leave<'_> {
    fn drop(&mut self) {
        if let Some(Polled { heard, .. }) = POLLED.replace(self.outer.take()) {
            self.heard.add(&heard);
            note(&heard);
        }
    }
}

fn note(heard: &Heard) {
    POLLED.with_borrow_mut(|polled| {
        if let Some(polled) = polled {
            polled.heard.add(heard);
        }
    });
}

/// The current subscriber, unless it is ours: events would loop for ever.
fn current() -> Option<Dispatch> {
    dispatcher::get_default(|current| (!current.is::<Listener>()).then(|| current.clone()))
}

/// The previous subscriber. Cloned, since it may be called again while it works. A span that was made during a poll may
/// be closed outside of one.
fn before() -> Dispatch {
    let polled = POLLED.try_with(|polled| polled.borrow().as_ref().map(|polled| polled.before.clone()));
    polled.ok().flatten().or_else(current).unwrap_or_else(Dispatch::none)
}

/// Our subscriber. It leaves spans to the previous one.
struct Listener;

fn is_notice(metadata: &Metadata<'_>) -> bool {
    metadata.target() == TARGET && *metadata.level() <= Level::INFO
}

impl Subscriber for Listener {
    /// Called for all callsites of the process. `never` for other events does not switch them off, since that
    /// needs the same answer from every subscriber.
    fn register_callsite(&self, metadata: &'static Metadata<'static>) -> Interest {
        if is_notice(metadata) { Interest::sometimes() } else { Interest::never() }
    }

    fn max_level_hint(&self) -> Option<LevelFilter> {
        Some(LevelFilter::INFO)
    }

    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        is_notice(metadata) || before().enabled(metadata)
    }

    fn event(&self, event: &Event<'_>) {
        if is_notice(event.metadata()) {
            let warning = (*event.metadata().level() <= Level::WARN).then(|| {
                let mut text = Text(String::new());
                event.record(&mut text);
                text.0
            });
            note(&Heard { any: true, warning });
        }
        let before = before();
        if before.enabled(event.metadata()) {
            tracing::or_drop(|| before.event(event));
        }
    }

    fn new_span(&self, span: &Attributes<'_>) -> Id {
        before().new_span(span)
    }

    fn record(&self, span: &Id, values: &Record<'_>) {
        before().record(span, values);
    }

    fn record_follows_from(&self, span: &Id, follows: &Id) {
        before().record_follows_from(span, follows);
    }

    fn enter(&self, span: &Id) {
        before().enter(span);
    }

    fn exit(&self, span: &Id) {
        before().exit(span);
    }

    fn clone_span(&self, span: &Id) -> Id {
        before().clone_span(span)
    }

    fn try_close(&self, span: Id) -> bool {
        before().try_close(span)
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
