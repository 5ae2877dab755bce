//! A direct connection to a participant's database.
//!
//! Every statement has a time limit. A statement without an answer is *lost*: it may have been executed (law 5), and
//! the next look at the evidence tells whether it was.

use std::time::Duration;

use pactum_core::id::{Cluster, PreparedName};
use pactum_core::outcome::Decision;
use pactum_core::verdict::ExecutionOutcome;
use pactum_core::vote::Evidence;
use pactum_guards::session::POOLER_CURE;
use pactum_proto::error::ErrorCode;

use super::mysql::Mysql;
use super::postgres::Postgres;
use super::record::{self, Actor};
use super::scan::{self, Other, Prepared};
use crate::address::DatabaseUrl;
use crate::exit::Exit;
use crate::failure::Failure;

/// A participant's database.
#[derive(Debug)]
pub(super) struct Database {
    server: Server,
    /// The URL without its password.
    shown: String,
}

#[derive(Debug)]
enum Server {
    Postgres(Box<Postgres>),
    Mysql(Mysql),
}

/// Why a statement has no result.
#[derive(Debug)]
pub(super) enum Trouble {
    /// The server refused it. It had no effect.
    Refused {
        /// The SQLSTATE; empty if there is none.
        code: String,
        /// The error message.
        text: String,
    },
    /// No answer. It may have been executed.
    Lost(String),
}

impl Trouble {
    /// No answer within the limit.
    pub(super) fn late(limit: Duration) -> Self {
        Self::Lost(format!("timed out after {}", humantime::format_duration(limit)))
    }

    /// The message for people.
    pub(super) fn text(&self) -> String {
        match self {
            Self::Refused { code, text } if code.is_empty() => text.clone(),
            Self::Refused { code, text } => format!("{text} (SQLSTATE {code})"),
            Self::Lost(text) => format!("no answer: {text}"),
        }
    }
}

/// The outcome of an execution that was ended this way.
pub(super) fn outcome_of_execution(end: Decision) -> ExecutionOutcome {
    match end {
        Decision::Commit => ExecutionOutcome::Committed,
        Decision::Abort => ExecutionOutcome::Aborted,
    }
}

/// The result of ending a branch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Ended {
    /// We ended it, and the database confirms it.
    Done,
    /// Another session had already ended it, with this result.
    Gone(ExecutionOutcome),
    /// Another execution, with this xid, is prepared under the name now. Nothing was done.
    Another(u64),
}

impl Database {
    /// Connects, and checks that branches can be ended there.
    pub(super) async fn connect(url: &DatabaseUrl, limit: Duration) -> Result<Self, Failure> {
        let server = match url {
            DatabaseUrl::Postgres(url) => Server::Postgres(Box::new(Postgres::connect(url, limit).await?)),
            DatabaseUrl::Mysql(options) => {
                Server::Mysql(Box::pin(Mysql::connect(options, &url.to_string(), limit)).await?)
            }
        };
        Ok(Self { server, shown: url.to_string() })
    }

    /// The URL without its password.
    pub(super) fn shown(&self) -> &str {
        &self.shown
    }

    /// The database's name on its server.
    pub(super) fn name(&self) -> &str {
        match &self.server {
            Server::Postgres(postgres) => &postgres.name,
            Server::Mysql(mysql) => &mysql.name,
        }
    }

    /// The table for acts without the log.
    pub(super) fn overruled_table(&self) -> &'static str {
        match &self.server {
            Server::Postgres(_) => "pactum_participant.overruled",
            Server::Mysql(_) => "pactum_overruled",
        }
    }

    /// The exit code and what to do if the server refused to end a branch.
    pub(super) fn refused(&self, branch: &Prepared) -> (Exit, String) {
        let role = match &self.server {
            Server::Postgres(postgres) => &postgres.role,
            Server::Mysql(_) => {
                return (Exit::Refused, String::from("run the same command again in half a minute"));
            }
        };
        let next = match &branch.owner {
            Some(owner) => format!("the branch belongs to the role {owner}, and you are connected as {role}"),
            None => {
                format!(
                    "the role that prepared the branch was dropped: connect as a superuser, not as {role}"
                )
            }
        };
        (Exit::Failed, next)
    }

    /// The failure of a statement that only reads. For `map_err`.
    pub(super) fn unreachable(&self, trouble: &Trouble) -> Failure {
        unreachable(&self.shown, trouble)
    }

    /// The prepared branches, oldest first. If a cluster is given, only its branches.
    pub(super) async fn prepared(&mut self, cluster: Option<&Cluster>) -> Result<Vec<Prepared>, Trouble> {
        match &mut self.server {
            Server::Postgres(postgres) => Box::pin(scan::scan(postgres, cluster)).await,
            Server::Mysql(mysql) => Box::pin(mysql.prepared(cluster)).await,
        }
    }

    /// The prepared branches of other clusters, oldest first.
    pub(super) async fn others(&mut self, cluster: &Cluster) -> Result<Vec<Other>, Trouble> {
        match &mut self.server {
            Server::Postgres(postgres) => scan::others(postgres, cluster).await,
            Server::Mysql(mysql) => Box::pin(mysql.others(cluster)).await,
        }
    }

    /// Adds the locks of each branch and the sessions that wait for it.
    ///
    /// # Errors
    /// Not everything could be read. Some locks and sessions may have been added.
    pub(super) async fn examine(&mut self, found: &mut [Prepared]) -> Result<(), Trouble> {
        match &mut self.server {
            Server::Postgres(postgres) => scan::examine(postgres, found).await,
            // They came with the branches.
            Server::Mysql(mysql) => match mysql.unseen() {
                None => Ok(()),
                Some(text) => Err(Trouble::Refused { code: String::new(), text }),
            },
        }
    }

    /// How an execution ended.
    pub(super) async fn execution_outcome(
        &mut self,
        name: &PreparedName,
        evidence: &Evidence,
    ) -> Result<ExecutionOutcome, Trouble> {
        match &mut self.server {
            Server::Postgres(postgres) => postgres.execution_outcome(name, evidence).await,
            Server::Mysql(mysql) => Box::pin(mysql.execution_outcome(name, evidence)).await,
        }
    }

    /// Ends this execution of a branch, and no other. The result is what the database says afterwards, not the
    /// answer to the statement itself.
    ///
    /// # Errors
    /// [`Trouble::Refused`]: nothing was done. [`Trouble::Lost`]: the result is unknown, or another session is ending
    /// the branch.
    pub(super) async fn end(&mut self, branch: &Prepared, end: Decision) -> Result<Ended, Trouble> {
        match &mut self.server {
            Server::Postgres(postgres) => Box::pin(postgres.end(branch, end)).await,
            Server::Mysql(mysql) => Box::pin(mysql.end(branch, end)).await,
        }
    }

    /// Writes the beginning of an overruling to the database itself. Durable on return.
    pub(super) async fn begin_record(
        &mut self,
        actor: &Actor,
        branch: &Prepared,
        end: Decision,
    ) -> Result<i64, Trouble> {
        match &mut self.server {
            Server::Postgres(postgres) => record::begin_here(postgres, actor, branch, end).await,
            Server::Mysql(mysql) => Box::pin(mysql.begin_record(actor, branch, end)).await,
        }
    }

    /// Writes the result of the overruling there.
    pub(super) async fn end_record(&mut self, id: i64, result: &str) -> Result<(), Trouble> {
        match &mut self.server {
            Server::Postgres(postgres) => record::end_here(postgres, id, result).await,
            Server::Mysql(mysql) => Box::pin(mysql.end_record(id, result)).await,
        }
    }
}

/// The failure of a statement that only reads.
pub(super) fn unreachable(shown: &dyn std::fmt::Display, trouble: &Trouble) -> Failure {
    match trouble {
        Trouble::Lost(_) => {
            Failure::new(Exit::CannotConnect, format!("no connection to the database {shown}"))
                .cause(trouble.text())
                .next("check the URL, that the server runs, and that the role may connect")
        }
        Trouble::Refused { .. } => {
            Failure::new(Exit::Failed, format!("the database {shown} refused the statement"))
                .cause(trouble.text())
        }
    }
}

/// Connects once, and refuses a pooler that would pass this command's settings on to other clients.
pub(super) async fn refuse_pooler(
    shown: &impl std::fmt::Display,
    has_pooler: impl Future<Output = sqlx::Result<bool>>,
    limit: Duration,
    trouble: fn(&sqlx::Error) -> Trouble,
) -> Result<(), Failure> {
    match tokio::time::timeout(limit, has_pooler).await {
        Ok(Ok(false)) => Ok(()),
        Ok(Ok(true)) => Err(Failure::new(Exit::Refused, format!("{shown} is a pooler that shares sessions"))
            .next(POOLER_CURE)),
        Ok(Err(error)) => Err(unreachable(shown, &trouble(&error))),
        Err(_elapsed) => Err(unreachable(shown, &Trouble::late(limit))),
    }
}

/// The failure when it is unknown whether a branch was ended.
pub(super) fn unknown(name: &PreparedName, trouble: &Trouble) -> Failure {
    Failure::new(Exit::Unknown, format!("it is unknown whether {name} was ended"))
        .cause(trouble.text())
        .code(ErrorCode::OutcomeUnknown)
        .next("it is safe to run the same command again")
}
