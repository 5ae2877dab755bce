//! `pactum outbox`: the messages that wait in a database. It needs no relay and no coordinator.

use std::path::PathBuf;

use clap::{Args, Subcommand};
use pactum::{idempotency, outbox};
use pactum_guards::address::{AddressError, explain};
use pactum_guards::session::{self, Pooler};
use pactum_proto::error::ErrorCode;
use pactum_relay::{Backlog, Outbox, OutboxError, Waiting};
use pactum_terminal::table::{age, cut, render, table};
use serde_json::{Value, json};
use sqlx::postgres::PgPoolOptions;
use sqlx::{Connection as _, PgPool};
use uuid::Uuid;

use super::log::check_reason;
use crate::act;
use crate::address::{self, DatabaseUrl};
use crate::exit::Exit;
use crate::failure::Failure;
use crate::global::{Format, Global};
use crate::output::Output;

/// Subcommands of `pactum outbox`.
#[derive(Debug, Subcommand)]
pub(crate) enum OutboxCommand {
    /// Create the outbox, the inbox and their SQL functions in a database, if they are missing
    Install {
        #[command(flatten)]
        database: DatabaseOptions,
        /// Only print the SQL, for a tool that migrates the database
        #[arg(long)]
        print: bool,
        /// Also add idempotency keys to the inbox
        #[arg(long)]
        keys: bool,
    },
    /// Show what waits and since when: first for each destination, then the messages, rejected ones first
    #[command(visible_alias = "ls")]
    List {
        #[command(flatten)]
        database: DatabaseOptions,
        /// Only this destination
        #[arg(long, value_name = "NAME")]
        destination: Option<String>,
        /// Maximum number of messages
        #[arg(long, default_value_t = 50, value_name = "COUNT", value_parser = clap::value_parser!(u32).range(0..=10_000))]
        limit: u32,
    },
    /// Send messages again now, also rejected ones
    Retry {
        #[command(flatten)]
        database: DatabaseOptions,
        /// The ids of the messages
        #[arg(value_name = "ID", required_unless_present = "all")]
        ids: Vec<Uuid>,
        /// All messages that were rejected or held back
        #[arg(long, conflicts_with = "ids")]
        all: bool,
        /// With --all: only this destination
        #[arg(long, value_name = "NAME", conflicts_with = "ids")]
        destination: Option<String>,
    },
    /// Give up messages, so that those behind them in their key are sent
    ///
    /// They are kept with the reason in the table `pactum_participant.outbox_dropped`.
    Drop {
        #[command(flatten)]
        database: DatabaseOptions,
        /// The ids of the messages
        #[arg(value_name = "ID", required = true)]
        ids: Vec<Uuid>,
        /// The reason, which is kept with them
        #[arg(long, value_name = "TEXT")]
        reason: String,
        /// Do not ask. The variable `PACTUM_YES` has no effect here
        #[arg(short, long)]
        yes: bool,
    },
}

/// Options that name the database with the outbox.
#[derive(Debug, Args)]
pub(crate) struct DatabaseOptions {
    /// URL of the PostgreSQL database with the outbox
    #[arg(long, env = "PACTUM_DATABASE", value_name = "URL", hide_env_values = true)]
    database: Option<String>,
    /// File that contains this URL
    #[arg(long, env = "PACTUM_DATABASE_FILE", value_name = "FILE", conflicts_with = "database")]
    pub(super) database_file: Option<PathBuf>,
}

impl DatabaseOptions {
    pub(super) async fn connect(self, global: &Global) -> Result<PgPool, Failure> {
        let url = match address::of_database(self.database, self.database_file.as_deref())? {
            Some(DatabaseUrl::Postgres(url)) => url,
            Some(DatabaseUrl::Mysql(_)) => {
                return Err(Failure::usage("only a PostgreSQL database can have an outbox"));
            }
            None => return Err(Failure::usage("no database is given: use --database URL")),
        };
        let connecting = async {
            let pool = PgPoolOptions::new().max_connections(1).acquire_timeout(global.timeout);
            let pool = pactum::follow_primary(pool, url.reveal()).await?;
            // The pool would try again, and report only a timeout.
            drop(session::open(&pool.connect_options(), Pooler::Tolerated).await?.close().await);
            Ok::<_, sqlx::Error>(pool)
        };
        let unreachable = || Failure::new(Exit::CannotConnect, format!("cannot connect to {url}"));
        match tokio::time::timeout(global.connect_timeout, connecting).await {
            Ok(Ok(pool)) => Ok(pool),
            Ok(Err(sqlx::Error::Configuration(error))) if error.is::<AddressError>() => {
                Err(Failure::usage(format!("{url} cannot be used")).because(&*error))
            }
            Ok(Err(error)) => Err(explain(&error.to_string())
                .map_or_else(|| unreachable().because(&error), |why| unreachable().cause(why))),
            Err(_) => Err(unreachable().cause("it did not answer within --connect-timeout")),
        }
    }
}

impl OutboxCommand {
    pub(crate) async fn run(self, global: &Global, output: &Output) -> Result<Exit, Failure> {
        let open = async |database: DatabaseOptions| database.connect(global).await.map(Outbox::new);
        match self {
            Self::Install { print: true, keys, .. } => output
                .text(if keys { idempotency::install_sql() } else { outbox::install_sql() })
                .map(|()| Exit::Ok),
            Self::Install { database, print: false, keys } => {
                let pool = database.connect(global).await?;
                let installed =
                    if keys { idempotency::install(&pool).await } else { outbox::install(&pool).await };
                installed.map_err(|error| Failure::failed("the outbox was not installed").because(&error))?;
                let text = if keys {
                    "the outbox and idempotency keys are installed"
                } else {
                    "the outbox is installed"
                };
                done(output, text, &json!({ "installed": true }))
            }
            Self::List { database, destination, limit } => {
                list(&open(database).await?, destination.as_deref(), limit, output).await
            }
            Self::Retry { database, all: true, destination, .. } => {
                let count =
                    open(database).await?.retry_all(destination.as_deref()).await.map_err(not_known)?;
                done(output, &format!("to be sent again: {count}"), &json!({ "retried": count }))
            }
            Self::Retry { database, ids, .. } => {
                let found = open(database).await?.retry(&ids).await.map_err(not_known)?;
                changed(output, ("to be sent again", "retried"), &ids, &found)
            }
            Self::Drop { database, ids, reason, yes } => {
                check_reason(&reason)?;
                if !yes && !output.can_ask() {
                    return Err(Failure::usage(
                        "this command asks for confirmation, which is not possible here",
                    )
                    .code(ErrorCode::ConfirmationNeeded)
                    .next("add --yes if you are sure"));
                }
                let outbox = open(database).await?;
                let planned = outbox.find(&ids).await.map_err(|error| not_usable(&error))?;
                if !yes && !planned.is_empty() {
                    output.note(messages(&planned));
                    act::confirm(output, "drop").await?;
                }
                let planned: Vec<_> = planned.iter().map(|message| message.id).collect();
                let dropped =
                    outbox.drop_messages(&planned, &act::who(), &reason).await.map_err(not_known)?;
                changed(output, ("dropped", "dropped"), &ids, &dropped)
            }
        }
    }
}

async fn list(outbox: &Outbox, only: Option<&str>, limit: u32, output: &Output) -> Result<Exit, Failure> {
    let mut backlog = outbox.backlog().await.map_err(|error| not_usable(&error))?;
    backlog.retain(|backlog| only.is_none_or(|only| only == backlog.destination));
    let waiting = outbox.list(only, limit).await.map_err(|error| not_usable(&error))?;
    match output.format {
        Format::Json => {
            let destinations: Vec<_> = backlog.iter().map(backlog_json).collect();
            let messages: Vec<_> = waiting.iter().map(message_json).collect();
            output.document(&json!({ "destinations": destinations, "messages": messages }))?;
        }
        Format::Jsonl => waiting.iter().try_for_each(|message| output.line(&message_json(message)))?,
        Format::Table if backlog.is_empty() => output.hint("no message waits, and no relay runs"),
        Format::Table => {
            output.text(destinations(&backlog))?;
            if !waiting.is_empty() {
                output.text(format_args!("\n{}", messages(&waiting)))?;
            }
            if backlog.iter().any(|backlog| backlog.rejected > 0) {
                output.hint("A rejected message holds its key, and is sent again slowly. Next: repair the receiver, or pactum outbox drop ID");
            }
        }
    }
    Ok(Exit::Ok)
}

fn destinations(backlog: &[Backlog]) -> String {
    let mut table = table(["DESTINATION", "WAITING", "OLDEST", "REJECTED", "RELAY"]);
    for Backlog { destination, waiting, oldest, rejected, has_relay, .. } in backlog {
        let (oldest, relay) =
            (oldest.map_or_else(|| "-".into(), age), if *has_relay { "running" } else { "none" });
        table.add_row([destination, &waiting.to_string(), &oldest, &rejected.to_string(), relay]);
    }
    render(&table)
}

fn messages(waiting: &[Waiting]) -> String {
    // A receiver's words must not control the terminal.
    let shown = |text: Option<&str>, length| cut(&text.unwrap_or("-").replace(char::is_control, " "), length);
    let mut table = table(["ID", "DESTINATION", "TOPIC", "KEY", "AGE", "TRIES", "STATE", "LAST REASON"]);
    for message in waiting {
        table.add_row([
            message.id.to_string(),
            message.destination.clone(),
            cut(&message.topic, 32),
            shown(message.key.as_deref(), 24),
            age(message.age),
            message.attempts.to_string(),
            state(message).into(),
            shown(message.error.as_deref(), 160),
        ]);
    }
    render(&table)
}

fn state(message: &Waiting) -> &'static str {
    if message.is_rejected { "rejected" } else { "waiting" }
}

fn backlog_json(backlog: &Backlog) -> Value {
    json!({
        "destination": backlog.destination, "waiting": backlog.waiting, "rejected": backlog.rejected,
        "oldest_ms": backlog.oldest.map(|age| age.as_millis()), "has_relay": backlog.has_relay,
    })
}

fn message_json(message: &Waiting) -> Value {
    json!({
        "id": message.id, "destination": message.destination, "topic": message.topic, "key": message.key,
        "bytes": message.bytes, "age_ms": message.age.as_millis(), "attempts": message.attempts,
        "state": state(message), "error": message.error,
    })
}

fn done(output: &Output, text: &str, document: &Value) -> Result<Exit, Failure> {
    if output.for_people() { output.text(text) } else { output.document(document) }.map(|()| Exit::Ok)
}

/// Reports the result of a change of several messages.
fn changed(
    output: &Output,
    (words, field): (&str, &str),
    ids: &[Uuid],
    found: &[Uuid],
) -> Result<Exit, Failure> {
    let missing: Vec<_> = ids.iter().filter(|id| !found.contains(id)).map(Uuid::to_string).collect();
    done(output, &format!("{words}: {}", found.len()), &json!({ field: found.len(), "not_found": missing }))?;
    if missing.is_empty() {
        return Ok(Exit::Ok);
    }
    let exit = if found.is_empty() { Exit::NotFound } else { Exit::Partial };
    Err(Failure::new(exit, format!("not in the outbox: {}", missing.join(", ")))
        .next("it may have been sent or dropped; `pactum outbox list` shows what waits"))
}

pub(super) fn not_usable(error: &OutboxError) -> Failure {
    if let OutboxError::Database(cause) = error {
        return Failure::failed(error.to_string()).because(cause);
    }
    Failure::new(
        if matches!(error, OutboxError::Destination) { Exit::Usage } else { Exit::Failed },
        error.to_string(),
    )
}

fn not_known(error: OutboxError) -> Failure {
    match error {
        OutboxError::Database(cause) if cause.as_database_error().is_none() => {
            Failure::new(Exit::Unknown, "the change may or may not have been made")
                .because(&cause)
                .next("it is safe to repeat the command")
        }
        refused @ (OutboxError::Database(_) | _) => not_usable(&refused),
    }
}
