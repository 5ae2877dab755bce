//! The statements of a PostgreSQL resource.

use std::time::Duration;

use pactum::resource::{BeginOptions, BranchContext, Prepared};
use pactum::{Cluster, PostgresBranch, PostgresResource, Resource as _, SessionOptions, testing};
use pactum_core::coordinator::{Operation, RegisterAnswer};
use pactum_core::outcome::BranchOutcome;
use pactum_core::vote::Evidence;
use pactum_postgres_server::{PostgresServer, Restored};
use pactum_test_kit::wait::{SOON, until};
use pactum_test_kit::{Sql as _, postgres};
use pactum_tests::rewrite::Rule;
use sqlx::PgPool;
use sqlx::postgres::PgPoolOptions;

use crate::sql_mutants::{Front, Verdict, caught, caught_with, require};

/// Runs the scenario on borrowed sessions, and on owned ones.
async fn caught_on_both(name: &str, mutant: &[Rule], scenario: impl AsyncFn(&Front) -> Verdict) {
    caught(name, mutant, &scenario).await;
    caught_with(true, &format!("{name}, on owned sessions"), mutant, &scenario).await;
}

/// A database with a ledger, and a resource whose statements pass the mutant.
pub(super) struct Bank {
    /// Through the mutant.
    url: String,
    /// Without the mutant.
    pub(super) direct: PgPool,
    pub(super) resource: PostgresResource,
    owns_sessions: bool,
}

impl Bank {
    pub(super) async fn open(front: &Front, server: &PostgresServer) -> Self {
        let url = postgres::database(server, "bank");
        let direct = pool(&url);
        sqlx::raw_sql("create table ledger (key bigint)").execute(&direct).await.unwrap();
        PostgresResource::install(&direct).await.unwrap();
        let url = front.url(server, &url).await;
        Self {
            resource: resource(&url, front.owns_sessions),
            url,
            direct,
            owns_sessions: front.owns_sessions,
        }
    }

    /// On the server that the tests share.
    pub(super) async fn shared(front: &Front) -> Self {
        Self::open(front, postgres::shared()).await
    }

    /// The resource after a restart of its process.
    fn restarted(&self) -> PostgresResource {
        resource(&self.url, self.owns_sessions)
    }

    pub(super) fn branch() -> BranchContext {
        testing::branch_context(&Cluster::new("test").unwrap(), SOON)
    }

    /// Begins a branch and writes `key`.
    pub(super) async fn begun(&self, key: i64) -> (BranchContext, PostgresBranch) {
        let branch = Self::branch();
        let mut work = testing::begin(&self.resource, &branch, BeginOptions::new()).await.unwrap();
        sqlx::query("insert into ledger values ($1)").bind(key).execute(&mut *work).await.unwrap();
        (branch, work)
    }

    async fn worked(&self, key: i64) -> BranchContext {
        let (branch, work) = self.begun(key).await;
        work.enlist().await.unwrap();
        branch
    }

    async fn prepared(&self, key: i64) -> (BranchContext, Evidence) {
        let branch = self.worked(key).await;
        match self.resource.prepare(&branch, None).await {
            Ok(Prepared::Yes(evidence)) => (branch, evidence),
            other => panic!("{other:?}"),
        }
    }

    /// Whether the branch that wrote `key` has committed.
    pub(super) async fn has(&self, key: i64) -> bool {
        until("the ledger", async || {
            let query = sqlx::query_scalar("select exists (select from ledger where key = $1)").bind(key);
            query.fetch_one(&self.direct).await.ok()
        })
        .await
    }
}

fn pool(url: &str) -> PgPool {
    PgPoolOptions::new().max_connections(4).acquire_timeout(SOON).connect_lazy(url).unwrap()
}

fn resource(url: &str, owns_sessions: bool) -> PostgresResource {
    if owns_sessions {
        return PostgresResource::from_url("bank", url, SessionOptions::new().max_connections(4)).unwrap();
    }
    PostgresResource::new("bank", pool(url)).unwrap()
}

/// Asks for the outcome of a one-phase commit before it is made. All answers must agree with what is in the database.
async fn all_learn_the_same_outcome(front: &Front) -> Verdict {
    let bank = Bank::shared(front).await;
    let branch = bank.worked(1).await;
    let earlier = bank.restarted().settle(&branch).await;
    let answer = bank.resource.commit_one_phase(&branch, None).await;
    let (later, has) = (bank.restarted().settle(&branch).await, bank.has(1).await);
    let committed = |answer: &RegisterAnswer| *answer == RegisterAnswer::Committed;
    let violation = format!(
        "I6: answers were {earlier:?} before the commit, {answer:?} to it, and {later:?} after it; committed: {has}"
    );
    require(committed(&earlier) == has && committed(&answer) == has && committed(&later) == has, violation)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_marker_insert_that_ignores_conflicts_is_caught() {
    // H5.
    // The first rule keeps the second from changing the opening of a branch.
    let mutant = [
        Rule::Replace("; COMMIT AND CHAIN", " ; COMMIT AND CHAIN"),
        Rule::Replace(", true); COMMIT", ", true) ON CONFLICT DO NOTHING; COMMIT"),
    ];
    caught_on_both("marker insert unchecked", &mutant, all_learn_the_same_outcome).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn taking_a_missing_marker_for_an_abort_is_caught() {
    // H5.
    let mutant =
        [Rule::Replace(", false WHERE ", ", false WHERE false AND "), Rule::Replace("'none'", "'false'")];
    caught_on_both("absence of a marker read as abort", &mutant, all_learn_the_same_outcome).await;
}

/// If the branch votes yes, it must be prepared, and its work must be there after COMMIT PREPARED (AC3).
async fn a_yes_vote_can_be_committed(
    bank: &Bank,
    branch: &BranchContext,
    resource: &PostgresResource,
    operation: Option<&Operation>,
) -> Verdict {
    let Ok(Prepared::Yes(_)) = resource.prepare(branch, operation).await else { return Ok(()) };
    let is_prepared = !postgres::prepared(&bank.direct).await.is_empty();
    require(is_prepared, "AC3: the branch voted yes, but nothing is prepared")?;
    bank.direct.run(&format!("commit prepared '{}'", branch.name)).await;
    require(bank.has(1).await, "AC3: the branch voted yes, but its work is gone")
}

const NO_GUARD: Rule = Rule::Replace("SAVEPOINT pactum; PREPARE", "PREPARE");

/// As if `end` had run after enlist had checked the transaction (C6).
async fn a_yes_vote_keeps_what_was_checked(front: &Front, end: &'static str) -> Verdict {
    let bank = Bank::shared(front).await;
    let (branch, mut work) = bank.begun(1).await;
    let query = sqlx::query_scalar::<_, String>("select pg_current_xact_id()::text");
    let xid = query.fetch_one(&mut *work).await.unwrap().parse().unwrap();
    // One of them fails, which is its purpose.
    sqlx::raw_sql(end).execute(&mut *work).await.ok();
    testing::hold_unseen(work, xid);
    a_yes_vote_can_be_committed(&bank, &branch, &bank.resource, None).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn preparing_without_a_guard_is_caught() {
    // In a failed transaction, the message's other commands are guards too.
    let mutant = [
        NO_GUARD,
        Rule::Replace("CLOSE ALL; ", ""),
        Rule::Cut("SET LOCAL lock_timeout", "PREPARE TRANSACTION"),
    ];
    caught("no guard before PREPARE TRANSACTION", &mutant, async |front: &Front| {
        a_yes_vote_keeps_what_was_checked(front, "select 1 / 0").await
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn preparing_an_ended_transaction_without_a_guard_is_caught() {
    caught_on_both("no guard outside of a transaction", &[NO_GUARD], async |front: &Front| {
        a_yes_vote_keeps_what_was_checked(front, "rollback").await
    })
    .await;
}

/// An operation writes 1, executes `between`, and writes 2. If the branch votes yes, 1 must not be lost (C6).
pub(super) async fn a_yes_vote_keeps_all_of_an_operation(front: &Front, between: &'static str) -> Verdict {
    let bank = Bank::shared(front).await;
    let resource = bank.restarted().operation("careless", move |session, _| {
        Box::pin(async move {
            sqlx::raw_sql("insert into ledger values (1)").execute(&mut *session).await?;
            sqlx::raw_sql(between).execute(&mut *session).await?;
            sqlx::raw_sql("insert into ledger values (2)").execute(&mut *session).await?;
            Ok(())
        })
    });
    if bank.owns_sessions {
        // From then on, the check travels with the PREPARE.
        resource.check().await.unwrap();
    }
    let (branch, careless) = (Bank::branch(), Operation { name: "careless".into(), payload: [].into() });
    a_yes_vote_can_be_committed(&bank, &branch, &resource, Some(&careless)).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn not_checking_whether_an_operation_ended_its_transaction_is_caught() {
    let mutant = [Rule::Replace("IS NOT DISTINCT FROM $1)", "IS DISTINCT FROM $1 || 'other')")];
    caught_on_both("check after an operation accepts another transaction", &mutant, async |front: &Front| {
        a_yes_vote_keeps_all_of_an_operation(front, "rollback; begin read write").await
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn preparing_an_operation_without_a_guard_is_caught() {
    // As if the transaction had ended after the check.
    let mutant = [Rule::Replace("SAVEPOINT pactum; PREPARE", "ROLLBACK; PREPARE")];
    caught("no guard before an operation's PREPARE TRANSACTION", &mutant, async |front: &Front| {
        a_yes_vote_keeps_all_of_an_operation(front, "select").await
    })
    .await;
    let guarded = [Rule::Replace("SAVEPOINT pactum; PREPARE", "ROLLBACK; SAVEPOINT pactum; PREPARE")];
    assert_eq!(a_yes_vote_keeps_all_of_an_operation(&Front::new(&guarded), "select").await, Ok(()));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_begin_that_does_not_name_its_branch_is_caught() {
    // AC4.
    let mutant = [Rule::Cut("SET LOCAL pactum.branch", "SET LOCAL idle_in")];
    let scenario = async |front: &Front| {
        let bank = Bank::shared(front).await;
        let (branch, work) = bank.begun(1).await;
        if let Err(error) = work.enlist().await {
            return Err(format!("AC4: nothing failed, but the branch is refused: {error}"));
        }
        match bank.resource.prepare(&branch, None).await {
            Ok(Prepared::Yes(_)) => Ok(()),
            other => Err(format!("AC4: nothing failed, but the vote is {other:?}")),
        }
    };
    caught_on_both("a plain BEGIN", &mutant, scenario).await;
}

/// A branch that was rolled back by hand must not be acknowledged as committed (D3, D8).
async fn an_acknowledged_commit_is_there(front: &Front) -> Verdict {
    let bank = Bank::shared(front).await;
    let (branch, evidence) = bank.prepared(1).await;
    bank.direct.run(&format!("rollback prepared '{}'", branch.name)).await;
    for prepared in [Some(&evidence), None] {
        let outcome = bank.resource.commit(&branch, &evidence, prepared).await;
        if outcome == Ok(BranchOutcome::Committed) && !bank.has(1).await {
            return Err("AC1: the branch is acknowledged as committed, but its work is gone".to_owned());
        }
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn taking_42704_for_success_is_caught() {
    let mutant = [Rule::Pardon { statement: "COMMIT PREPARED", sqlstate: "42704" }];
    caught_on_both("42704 taken for success", &mutant, an_acknowledged_commit_is_there).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn evidence_that_always_says_committed_is_caught() {
    let mutant = [Rule::Replace(
        "SELECT pg_xact_status($1::text::xid8)",
        "SELECT 'committed'::text FROM (SELECT $1::text) AS asked",
    )];
    caught_on_both("evidence ignored", &mutant, an_acknowledged_commit_is_there).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn committing_another_execution_than_the_decided_one_is_caught() {
    // H3: every execution under the name gets the transaction id of the decided one, which is the lowest.
    let mutant = [Rule::Replace(
        "SELECT gid, transaction::text,",
        "SELECT gid, (SELECT min(key) FROM ledger_xid)::text,",
    )];
    caught_on_both("evidence not compared", &mutant, async |front: &Front| {
        let bank = Bank::shared(front).await;
        let (branch, decided) = bank.prepared(1).await;
        let xid = decided.execution.parse::<u64>().unwrap();
        bank.direct.run(&format!("create table ledger_xid as select {xid}::bigint as key")).await;
        bank.direct.run(&format!("commit prepared '{}'", branch.name)).await;
        // Another instance runs the same operation again.
        let mut work = testing::begin(&bank.resource, &branch, BeginOptions::new()).await.unwrap();
        sqlx::query("insert into ledger values (1)").execute(&mut *work).await.unwrap();
        work.enlist().await.unwrap();
        bank.resource.prepare(&branch, None).await.unwrap();
        drop(bank.resource.commit(&branch, &decided, None).await);
        let times: i64 = bank.direct.value("select count(*) from ledger where key = 1").await;
        require(times == 1, format!("I7: the work was committed {times} times"))
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn trusting_a_transaction_id_after_a_restore_is_caught() {
    // H6: the server's position seems never to go back.
    let mutant = [Rule::Replace("pg_current_wal_insert_lsn()::text", "'FFFFFFFF/0'::text")];
    let server = postgres::own(&[]);
    caught_on_both("transaction id trusted after a restore", &mutant, async |front: &Front| {
        let bank = Bank::open(front, &server).await;
        let copy = server.copy().unwrap();
        bank.direct.run("insert into ledger select generate_series(1000, 20000)").await;
        let (branch, evidence) = bank.prepared(1).await;
        let xid: u64 = evidence.execution.parse().unwrap();
        server.restore(&copy, Restored::SameTimeline).unwrap();
        // The prepared branch is lost, and another transaction gets its id and commits.
        until("the next use of the transaction id", async || {
            let query = "insert into ledger values (-1) returning pg_current_xact_id()::text";
            let used = sqlx::query_scalar::<_, String>(query).fetch_one(&bank.direct).await.ok()?;
            (used.parse::<u64>().ok()? > xid).then_some(())
        })
        .await;
        let outcome = bank.restarted().commit(&branch, &evidence, None).await;
        if outcome == Ok(BranchOutcome::Committed) && !bank.has(1).await {
            return Err("AC1: the branch is acknowledged as committed, but its work is lost".to_owned());
        }
        Ok(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_one_phase_commit_that_is_not_forced_is_caught() {
    // D16.
    let mutant = [Rule::Replace("ELSE 'on' END", "ELSE 'off' END")];
    let lazy = [("wal_writer_delay", "10s"), ("wal_writer_flush_after", "1GB"), ("autovacuum", "off")];
    let server = postgres::own(&[&lazy[..], &[("synchronous_commit", "off")]].concat());
    caught_on_both("one-phase commit not forced", &mutant, async |front: &Front| {
        let bank = Bank::open(front, &server).await;
        server.psql("postgres", "checkpoint").unwrap();
        for key in 1..=20 {
            let branch = bank.worked(key).await;
            assert_eq!(bank.resource.commit_one_phase(&branch, None).await, RegisterAnswer::Committed);
        }
        server.kill().unwrap();
        server.restart().unwrap();
        let found = until("the bank after its restart", async || {
            let query = sqlx::query_scalar::<_, i64>("select count(*) from ledger");
            tokio::time::timeout(Duration::from_secs(10), query.fetch_one(&bank.direct)).await.ok()?.ok()
        })
        .await;
        require(found == 20, format!("I1: of 20 acknowledged commits {found} survived a SIGKILL"))
    })
    .await;
}
