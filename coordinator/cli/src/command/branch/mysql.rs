//! A participant's MySQL or MariaDB. The SDK's own resource finds and ends the branches.

use std::time::Duration;

use futures::future::BoxFuture;
use jiff::{SignedDuration, Timestamp};
use pactum::resource::{BranchFinding, BranchPresence, BranchQuestion};
use pactum::{MysqlResource, Resource as _};
use pactum_core::id::{Cluster, PreparedName};
use pactum_core::outcome::Decision;
use pactum_core::verdict::ExecutionOutcome;
use pactum_core::vote::Evidence;
use pactum_guards::pooler::{MYSQL_SESSION, shares_sessions};
use sqlx::mysql::{MySqlConnectOptions, MySqlPoolOptions};
use sqlx::{ConnectOptions as _, MySqlPool, Row as _};

use super::database::{Ended, Trouble, refuse_pooler, unreachable};
use super::hooks::Hooks;
use super::record::{Actor, action};
use super::scan::{Other, Prepared, Waiter};
use crate::exit::Exit;
use crate::failure::Failure;

/// A participant's MySQL or MariaDB.
#[derive(Debug)]
pub(super) struct Mysql {
    pool: MySqlPool,
    resource: MysqlResource,
    hooks: Hooks,
    /// The database's name on its server.
    pub(super) name: String,
    /// Why not all locks could be read.
    unseen: Option<String>,
}

/// The table for acts without the log.
const MAKE_TABLE: &str = "\
CREATE TABLE IF NOT EXISTS pactum_overruled (
    id        BIGINT AUTO_INCREMENT PRIMARY KEY,
    -- The branch's name, and its execution.
    name      VARCHAR(255) NOT NULL,
    execution VARCHAR(32)  NOT NULL,
    action    VARCHAR(16)  NOT NULL,
    who       VARCHAR(255) NOT NULL,
    origin    VARCHAR(255) NOT NULL,
    reason    TEXT         NOT NULL,
    begun_at  DATETIME     NOT NULL,
    -- The result; null if the command was stopped in the middle. The marker then tells how the branch ended.
    ended_at  DATETIME,
    result    TEXT
) ENGINE = InnoDB";

fn session<'a>(
    connection: &'a mut sqlx::MySqlConnection,
    before: &'static str,
) -> BoxFuture<'a, sqlx::Result<String>> {
    let asked = sqlx::raw_sql(sqlx::AssertSqlSafe(format!("{before}{MYSQL_SESSION}")));
    Box::pin(async {
        asked.fetch_all(connection).await?.first().ok_or(sqlx::Error::RowNotFound)?.try_get_unchecked(0)
    })
}

impl Mysql {
    /// Connects, and checks that Pactum has used the database.
    pub(super) async fn connect(
        options: &MySqlConnectOptions,
        shown: &str,
        limit: Duration,
    ) -> Result<Self, Failure> {
        let Some(name) = options.get_database().map(str::to_owned) else {
            return Err(Failure::usage(format!("{shown} names no database"))
                .next("write it like mysql://user@host/shop"));
        };
        let options = options.clone().disable_statement_logging();
        // This also reports why there is no connection. The pool would try again until its time limit.
        refuse_pooler(&shown, shares_sessions(&options, session), limit, |error| {
            Trouble::Lost(error.to_string())
        })
        .await?;
        let pool =
            MySqlPoolOptions::new().max_connections(4).acquire_timeout(limit).connect_lazy_with(options);
        let resource = MysqlResource::new("database", pool.clone()).expect("a valid name");
        // At MariaDB the session that prepared a branch may be about to end.
        let hooks = Hooks {
            limit,
            trouble: |error| Trouble::Refused { code: String::new(), text: error.to_string() },
            refusals_pass: true,
        };
        let mysql = Self { pool, resource, hooks, name, unseen: None };
        let tables = sqlx::query("SHOW TABLES LIKE 'pactum\\_marker%'").fetch_all(&mysql.pool);
        let tables = mysql.run(tables).await.map_err(|trouble| unreachable(&shown, &trouble))?;
        if tables.len() < 2 {
            return Err(Failure::new(Exit::Refused, format!("{shown} has no marker tables of Pactum"))
                .cause("no branch can be prepared there without them")
                .next("check the name of the database"));
        }
        Ok(mysql)
    }

    async fn run<T>(&self, work: impl Future<Output = Result<T, sqlx::Error>>) -> Result<T, Trouble> {
        match tokio::time::timeout(self.hooks.limit, work).await {
            Ok(Ok(done)) => Ok(done),
            Ok(Err(error)) => Err(match error.as_database_error() {
                Some(refused) => Trouble::Refused {
                    code: refused.code().unwrap_or_default().into_owned(),
                    text: refused.message().to_owned(),
                },
                None => Trouble::Lost(error.to_string()),
            }),
            Err(_elapsed) => Err(Trouble::late(self.hooks.limit)),
        }
    }

    /// The prepared branches, oldest first. If a cluster is given, only its branches.
    pub(super) async fn prepared(&mut self, cluster: Option<&Cluster>) -> Result<Vec<Prepared>, Trouble> {
        let mut findings = self.hooks.ask(self.resource.prepared_branches()).await?;
        findings.retain(|finding| cluster.is_none_or(|cluster| finding.name.cluster == *cluster));
        self.unseen = findings.iter().map(|finding| finding.note.clone()).find(|note| !note.is_empty());
        Ok(findings.into_iter().filter_map(prepared).collect())
    }

    /// The prepared branches of other clusters.
    pub(super) async fn others(&mut self, cluster: &Cluster) -> Result<Vec<Other>, Trouble> {
        let findings = self.hooks.ask(self.resource.prepared_branches()).await?;
        let others = findings.into_iter().filter(|finding| finding.name.cluster != *cluster);
        let other = |finding: BranchFinding| Other {
            name: finding.name,
            age: finding.prepared_for.unwrap_or_default(),
        };
        Ok(others.map(other).collect())
    }

    /// Why not all locks could be read with the branches.
    pub(super) fn unseen(&mut self) -> Option<String> {
        self.unseen.take()
    }

    /// How an execution ended.
    pub(super) async fn execution_outcome(
        &mut self,
        name: &PreparedName,
        evidence: &Evidence,
    ) -> Result<ExecutionOutcome, Trouble> {
        let question = BranchQuestion::new(name.clone(), Some(evidence.clone()));
        let found = self.hooks.ask(self.resource.examine(&[question])).await?;
        let other = found.first().and_then(|finding| finding.evidence.as_ref());
        if other.is_some_and(|other| !other.same_execution(evidence)) {
            // Two executions cannot both have a marker, so this one was rolled back.
            return Ok(ExecutionOutcome::Aborted);
        }
        Ok(match found.first().map(|finding| finding.presence) {
            Some(BranchPresence::Committed) => ExecutionOutcome::Committed,
            Some(BranchPresence::Aborted) => ExecutionOutcome::Aborted,
            Some(BranchPresence::Open | BranchPresence::Prepared) => ExecutionOutcome::InProgress,
            Some(BranchPresence::Unknown) | None => ExecutionOutcome::Unprovable,
        })
    }

    /// Ends this execution of a branch, and no other.
    pub(super) async fn end(&mut self, branch: &Prepared, end: Decision) -> Result<Ended, Trouble> {
        self.hooks.end(&self.resource, branch, end).await
    }

    pub(super) async fn begin_record(
        &mut self,
        actor: &Actor,
        branch: &Prepared,
        end: Decision,
    ) -> Result<i64, Trouble> {
        let add = async {
            // Check first: a user who may write rows need not have the right to create the table.
            let exists = "SHOW TABLES LIKE 'pactum\\_overruled'";
            if sqlx::query(exists).fetch_optional(&self.pool).await?.is_none() {
                sqlx::raw_sql(MAKE_TABLE).execute(&self.pool).await?;
            }
            let added = sqlx::query(
                "INSERT INTO pactum_overruled (name, execution, action, who, origin, reason, begun_at) \
                 VALUES (?, ?, ?, ?, ?, ?, UTC_TIMESTAMP())",
            )
            .bind(branch.name.to_string())
            .bind(branch.xid.to_string())
            .bind(action(end))
            .bind(&actor.who)
            .bind(&actor.origin)
            .bind(&actor.reason)
            .execute(&self.pool)
            .await?;
            Ok(added.last_insert_id().cast_signed())
        };
        self.run(add).await
    }

    pub(super) async fn end_record(&mut self, id: i64, result: &str) -> Result<(), Trouble> {
        let end =
            sqlx::query("UPDATE pactum_overruled SET ended_at = UTC_TIMESTAMP(), result = ? WHERE id = ?");
        self.run(end.bind(result).bind(id).execute(&self.pool)).await.map(drop)
    }
}

fn prepared(finding: BranchFinding) -> Option<Prepared> {
    let evidence = finding.evidence?;
    let age = finding.prepared_for.unwrap_or_default();
    let waiter = |blocked: pactum::resource::BlockedSession| Waiter {
        pid: blocked.pid,
        user: blocked.user,
        application: blocked.application,
        waits_for: String::from("row lock"),
        waiting: Some(blocked.waits),
        directly: true,
    };
    Some(Prepared {
        name: finding.name,
        xid: evidence.execution.parse().ok()?,
        database: 0,
        xid_age: 0,
        owner: Some(String::new()),
        prepared_at: SignedDuration::try_from(age)
            .ok()
            .and_then(|age| Timestamp::now().checked_sub(age).ok()),
        age,
        evidence,
        locks: Vec::new(),
        row_locks: finding.locks,
        blocks: finding.blocked.into_iter().map(waiter).collect(),
        marker: None,
    })
}
