//! Tests the *waiting rule*: when a transaction switches to another database, it first waits until that database shows
//! all commits that the transaction may already have seen elsewhere. The tests cover each way to switch.
//!
//! A second transaction, the *rival*, inserts a row into the databases `counter` and `locks`, and is stopped in the
//! middle of its commit. The *program* under test then uses `locks`. If the rival has committed there, the program must
//! afterwards find the rival's row in `counter` too.

mod gate;
mod raw;

use std::time::Duration;

use diesel_async::SimpleAsyncConnection as _;
use diesel_async::pooled_connection::AsyncDieselConnectionManager;
use futures::FutureExt as _;
use futures::future::LocalBoxFuture;
use pactum::resource::BeginOptions;
use pactum::{BoxError, Context, ContextLayer, Pactum, PostgresResource, Statement, WithTransaction as _};
use pactum_postgres_server::MysqlKind;
use pactum_timers::NEVER;
use pactum_timers::sdk::CATCH_UP;
use sea_orm::ConnectionTrait as _;
use sqlx::{Connection as _, Executor as _};
use tower::{Layer as _, ServiceExt as _};

use self::gate::{Gate, State};
use crate::mysql_resource::bank::Bank as MysqlBank;
use crate::postgres_resource::bank::{Bank, pool};

const TABLE: &str = "CREATE TABLE marks (mark INT)";
const MARK: &str = "INSERT INTO marks VALUES (1)";
const CLEAR: &str = "DELETE FROM marks";
const TOUCH: &str = "SELECT 1";

/// A query that fails unless the rival's row is visible, in PostgreSQL and MySQL alike. Without that row, the scalar
/// subquery returns two rows, which is an error.
const FIND: &str =
    "SELECT (SELECT 1 UNION ALL SELECT 2 FROM (SELECT count(*) AS n FROM marks) AS found WHERE n = 0)";

/// How long the rival stays stopped while the program runs. A program that wrongly does not wait reaches its query
/// within this time, and fails because the rival's row is missing.
const HEAD_START: Duration = Duration::from_millis(120);

type Done = Result<(), BoxError>;

/// A function that begins a branch in the database `counter`, runs one statement there, and gives the branch back.
type Helper = Box<dyn Fn(Context, &'static str) -> LocalBoxFuture<'static, Done>>;

/// The point of its commit at which the rival is stopped: before the decision, after the decision but before any
/// database has committed, or after `locks` has committed but before `counter` has.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Rival {
    Undecided,
    DecidedAndHidden,
    CommittedInLocks,
}

struct Stage {
    pactum: Pactum,
    locks: PostgresResource,
    gate: Gate,
    in_counter: Helper,
}

impl Stage {
    async fn start() -> Self {
        CATCH_UP.set(NEVER);
        let pactum = Pactum::embedded_strict(Bank::open().await.url).await.unwrap();
        let locks = pactum.postgres("locks", pool(&database().await, 4)).await.unwrap();
        let gate = Gate::new();
        pactum.attach(gate.clone()).await.unwrap();
        Self { pactum, locks, gate, in_counter: Box::new(|_, _| unreachable!("each test adds its counter")) }
    }

    async fn in_locks(&self, tx: &Context, sql: &'static str) -> Done {
        self.locks.begin(tx).await?.execute(sql).await?;
        Ok(())
    }

    /// Starts the rival, stops it at the given point, and runs `meanwhile`. Then lets the rival commit, and returns the
    /// result of `meanwhile`.
    async fn beside(&self, rival: Rival, meanwhile: LocalBoxFuture<'_, Done>) -> Done {
        self.pactum.atomic(|tx| (self.in_counter)(tx, CLEAR)).await?;
        self.gate.state.send_replace(if rival == Rival::Undecided {
            State::StopsVote
        } else {
            State::StopsCommit
        });
        let commit = self.pactum.atomic(async |tx| -> Done {
            (self.in_counter)(tx.clone(), MARK).await?;
            if rival == Rival::CommittedInLocks {
                self.gate.enlist(&tx).await;
            }
            self.in_locks(&tx, MARK).await?;
            self.gate.enlist(&tx).await;
            Ok(())
        });
        let disturbed = async {
            self.gate.until(State::Reached).await;
            let done = meanwhile.await;
            self.gate.state.send_replace(State::Open);
            done
        };
        let (committed, done) = tokio::join!(commit, disturbed);
        committed.unwrap();
        done
    }

    /// Runs `program` once for each point at which the rival can be stopped. The program must wait for a rival that has
    /// committed in `locks`, and must not wait for one that has not. Its second argument is the SQL that it must run
    /// last, in `counter`.
    async fn check(&self, what: &str, program: impl AsyncFn(Context, &'static str) -> Done) {
        self.check_boxed(what, &|tx, sql| program(tx, sql).boxed_local()).await;
    }

    async fn check_boxed<'a>(
        &self,
        what: &str,
        program: &dyn Fn(Context, &'static str) -> LocalBoxFuture<'a, Done>,
    ) {
        let run = |sql| self.pactum.atomic(move |tx| program(tx, sql));
        let gate = self.gate.clone();
        let open_soon = async move {
            tokio::time::sleep(HEAD_START).await;
            gate.state.send_replace(State::Open);
        };
        // The program may block its thread while it waits.
        let finding = async { tokio::join!(run(FIND), tokio::spawn(open_soon)).0 };
        self.beside(Rival::CommittedInLocks, finding.boxed_local()).await.expect(what);

        for rival in [Rival::Undecided, Rival::DecidedAndHidden] {
            let done = self.beside(rival, run(TOUCH).boxed_local()).await;
            done.unwrap_or_else(|error| panic!("{what}, beside {rival:?}: {error}"));
        }
    }
}

async fn database() -> String {
    let bank = Bank::open().await;
    bank.run(TABLE).await;
    bank.url
}

/// Simulates an HTTP call to another service: runs `handler` behind the SDK's client and server middleware, which pass
/// the transaction's context along.
async fn call(handler: impl Future<Output = Done>) -> Done {
    let mut handler = Some(Box::pin(handler));
    let service = tower::service_fn(|_: http::Request<()>| {
        handler.take().unwrap().map(|done| done.map(http::Response::new))
    });
    ContextLayer::client()
        .layer(ContextLayer::server().layer(service))
        .oneshot(http::Request::new(()))
        .await?;
    Ok(())
}

/// Makes the `Stage` use the resource `$counter` as its database `counter`. `$send` is the name of the method with
/// which that resource's driver runs a statement.
macro_rules! set_counter {
    ($stage:ident, $counter:ident, $send:ident) => {
        let resource = $counter.clone();
        $stage.in_counter = Box::new(move |tx, sql| {
            let resource = resource.clone();
            Box::pin(async move { Ok(resource.begin(&tx).await?.$send(sql).await.map(drop)?) })
        });
    };
}

/// Checks the waiting rule for programs that begin a branch in `counter`, use `locks`, and then return to the open
/// branch. Each driver shows its statements to the SDK in its own way, so these checks are repeated for each driver.
macro_rules! check_borrows {
    ($stage:ident, $counter:ident, $send:ident) => {
        check_borrows!($stage, $counter, $send, ["SAVEPOINT nested", "SET LOCAL app.tenant = 'ann'"])
    };
    ($stage:ident, $counter:ident, $send:ident, $without_snapshot:expr) => {
        set_counter!($stage, $counter, $send);
        let usual = BeginOptions::new();
        for (what, options, is_used_before) in [
            ("back to a connection at hand", usual, true),
            ("to a connection without a snapshot", usual.repeatable_read(), false),
            ("to a reader without a snapshot", usual.repeatable_read().read_only(), false),
        ] {
            let program = async |tx, sql| -> Done {
                let branch = &mut $counter.begin_with(&tx, options).await?;
                if is_used_before {
                    branch.$send(TOUCH).await?;
                }
                $stage.in_locks(&tx, TOUCH).await?;
                Ok(branch.$send(sql).await.map(drop)?)
            };
            $stage.check(what, program).await;
        }
        // The guard cursor takes the snapshot before a statement that would take none. Only PostgreSQL has that cursor.
        for first in $without_snapshot {
            let done = $stage.pactum.atomic(async |tx| -> Done {
                let branch = &mut $counter.begin_with(&tx, usual.repeatable_read()).await?;
                branch.$send(first).await?;
                $stage.in_locks(&tx, TOUCH).await?;
                Ok(branch.$send(MARK).await.map(drop)?)
            });
            assert!(done.await.unwrap_err().to_string().contains("under REPEATABLE READ"), "{first}");
        }
        let helper_with_both = async |tx, sql| -> Done {
            let (mut branch, mut locks) = ($counter.begin(&tx).await?, $stage.locks.begin(&tx).await?);
            let (branch, locks) = (&mut *branch, &mut *locks);
            branch.$send(TOUCH).await?;
            locks.execute(TOUCH).await?;
            Ok(branch.$send(sql).await.map(drop)?)
        };
        $stage.check("a helper that has both branches", helper_with_both).await;
    };
}

/// Checks the two ways back to `counter` that only sqlx has.
macro_rules! check_handles_and_views {
    ($stage:ident, $counter:ident) => {
        let on_handles = async |tx, sql| -> Done {
            let (counter, locks) = (&$counter.on(&tx), &$stage.locks.on(&tx));
            counter.execute(TOUCH).await?;
            locks.execute(TOUCH).await?;
            Ok(counter.execute(sql).await.map(drop)?)
        };
        $stage.check("handles", on_handles).await;

        let on_view = async |tx, sql| -> Done {
            let mut branch = $counter.begin(&tx).await?;
            let mut view = branch.as_transaction().await?;
            $stage.in_locks(&tx, TOUCH).await?;
            Ok(view.execute(sql).await.map(drop)?)
        };
        $stage.check("as_transaction", on_view).await;
    };
}

async fn with_sqlx() -> (Stage, PostgresResource) {
    let mut stage = Stage::start().await;
    let counter = stage.pactum.postgres("counter", pool(&database().await, 4)).await.unwrap();
    set_counter!(stage, counter, execute);
    (stage, counter)
}

#[tokio::test]
async fn a_borrow_waits_with_sqlx() {
    let (mut stage, counter) = with_sqlx().await;
    check_borrows!(stage, counter, execute);
    check_handles_and_views!(stage, counter);
}

/// The branch's first statement takes the snapshot, so the wait must come before it.
#[tokio::test]
async fn on_one_thread_a_branch_without_a_snapshot_needs_receive_response() {
    let (stage, counter) = with_sqlx().await;
    let program = async |tx: Context, sql, awaits| -> Done {
        let mut branch = counter.begin_with(&tx, BeginOptions::new().repeatable_read()).await?;
        let called = Context::parse(&tx.header_value())?;
        stage.pactum.participate(async |tx| stage.in_locks(&tx, TOUCH).await).with(&called).await?;
        if awaits {
            tx.receive_response(&called.response_headers()).await;
        } else {
            tx.record_response(&called.response_headers());
        }
        Ok(branch.execute(sql).await.map(drop)?)
    };
    stage.check("a call by hand", async |tx, sql| program(tx, sql, true).await).await;

    let error =
        stage.pactum.atomic(async |tx| program(tx, TOUCH, false).await).await.unwrap_err().to_string();
    assert!(error.contains("a branch that is held") && error.contains("`receive_response`"), "{error}");
}

#[tokio::test]
async fn the_first_query_of_a_handle_takes_the_snapshot() {
    let (stage, borrowed) = with_sqlx().await;
    let usual = BeginOptions::new();
    for (options, first) in [
        (usual.repeatable_read(), "SET LOCAL app.tenant = 'ann'"),
        (usual.serializable(), "SET CONSTRAINTS ALL DEFERRED"),
        (usual, "SET TRANSACTION ISOLATION LEVEL REPEATABLE READ"),
    ] {
        let program = async |tx, sql| -> Done {
            let counter = &borrowed.on_with(&tx, options);
            counter.execute(first).await?;
            stage.locks.on(&tx).execute(TOUCH).await?;
            counter.execute("LOCK TABLE marks IN ACCESS SHARE MODE").await?;
            Ok(counter.execute(sql).await.map(drop)?)
        };
        stage.check(first, program).await;
    }
}

#[tokio::test]
async fn only_a_transaction_that_declines_the_rule_reads_old_rows() {
    let (stage, counter) = with_sqlx().await;
    let with_handles = async |tx: Context, sql: &'static str| -> Done {
        stage.locks.on(&tx).execute(TOUCH).await?;
        Ok(counter.on(&tx).execute(sql).await.map(drop)?)
    };
    let with_borrows = async |tx: Context, sql: &'static str| -> Done {
        let mut branch = counter.begin(&tx).await?;
        stage.in_locks(&tx, TOUCH).await?;
        Ok(branch.execute(sql).await.map(drop)?)
    };
    // The rival stays stopped, so a program that waits for it never ends.
    let without_rule = || stage.pactum.begin().without_waiting_rule();
    for reading in [
        without_rule().atomic(|tx| with_handles(tx, FIND)).boxed_local(),
        without_rule().atomic(|tx| with_borrows(tx, FIND)).boxed_local(),
    ] {
        let error = stage.beside(Rival::CommittedInLocks, reading).await.unwrap_err();
        assert!(error.to_string().contains("more than one row"), "{error}");
    }
    stage.check("after others have declined", with_handles).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_borrow_and_a_first_begin_wait_on_owned_sessions() {
    let mut stage = Stage::start().await;
    let counter = stage.pactum.connect_postgres("counter", &database().await).await.unwrap();
    check_borrows!(stage, counter, execute);

    let first = async |tx, sql| {
        stage.in_locks(&tx, TOUCH).await?;
        (stage.in_counter)(tx, sql).await
    };
    // While no branch is prepared in the database, the SDK looks for prepared branches as part of the begin, without a
    // separate query. So first run the program without a rival.
    stage.pactum.atomic(|tx| first(tx, TOUCH)).await.unwrap();
    stage.check("a first begin", first).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_borrow_waits_with_tokio_postgres() {
    let (mut stage, url) = (Stage::start().await, database().await);
    let manager = deadpool_postgres::Manager::new(url.parse().unwrap(), tokio_postgres::NoTls);
    let pool = deadpool_postgres::Pool::builder(manager).build().unwrap();
    let counter = stage.pactum.postgres_with("counter", pool, &url).await.unwrap();
    check_borrows!(stage, counter, batch_execute);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_borrow_waits_with_diesel() {
    let (mut stage, url) = (Stage::start().await, database().await);
    let manager = AsyncDieselConnectionManager::<diesel_async::AsyncPgConnection>::new(&url);
    let pool = diesel_async::pooled_connection::deadpool::Pool::builder(manager).build().unwrap();
    let counter = stage.pactum.postgres_with("counter", pool, &url).await.unwrap();
    check_borrows!(stage, counter, batch_execute);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_borrow_waits_with_sea_orm() {
    let mut stage = Stage::start().await;
    let connection = sea_orm::Database::connect(database().await).await.unwrap();
    let counter = stage.pactum.sea_orm("counter", connection).await.unwrap();
    check_borrows!(stage, counter, execute_unprepared);

    let nested_before_lock = stage.pactum.atomic(async |tx| -> Done {
        let branch = counter.begin_with(&tx, BeginOptions::new().repeatable_read()).await?;
        let nested = sea_orm::TransactionTrait::begin(&*branch).await?;
        stage.in_locks(&tx, TOUCH).await?;
        nested.execute_unprepared(MARK).await?;
        Ok(nested.commit().await?)
    });
    assert!(nested_before_lock.await.unwrap_err().to_string().contains("under REPEATABLE READ"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_borrow_waits_with_mysql() {
    for kind in MysqlKind::under_test() {
        let (mut stage, bank) = (Stage::start().await, MysqlBank::open(kind).await);
        let pool = sqlx::MySqlPool::connect(&bank.url).await.unwrap();
        pool.execute(TABLE).await.unwrap();
        let counter = stage.pactum.mysql("counter", pool).await.unwrap();
        check_borrows!(stage, counter, execute, [""; 0]);
        check_handles_and_views!(stage, counter);
    }
}

#[tokio::test]
async fn helpers_and_declared_statements_wait() {
    let (stage, counter) = with_sqlx().await;
    let first = async |tx, sql| {
        stage.in_locks(&tx, TOUCH).await?;
        (stage.in_counter)(tx, sql).await
    };
    stage.check("a first begin", first).await;

    let after_reader = async |tx, sql| {
        counter.begin_with(&tx, BeginOptions::new().read_only()).await?.execute(TOUCH).await?;
        first(tx, sql).await
    };
    stage.check("a writer after a reader", after_reader).await;

    let declared = async |tx, sql| -> Done {
        stage.in_locks(&tx, TOUCH).await?;
        Ok(counter.at_commit(&tx, Statement::new(sql)).await?)
    };
    stage.check("at_commit", declared).await;
}

#[tokio::test]
async fn a_declared_lock_guards_the_later_declared_statements() {
    // At the vote, databases take turns by their names, which are before and after `locks` here.
    for (name, is_owned) in [("counter", false), ("tally", false), ("tally", true)] {
        let (mut stage, url) = (Stage::start().await, database().await);
        let counter = if is_owned {
            stage.pactum.connect_postgres(name, &url).await
        } else {
            stage.pactum.postgres(name, pool(&url, 4)).await
        };
        let counter = counter.unwrap();
        set_counter!(stage, counter, execute);
        let program = async |tx, sql| -> Done {
            stage.locks.at_commit(&tx, Statement::new(TOUCH)).await?;
            Ok(counter.at_commit(&tx, Statement::new(sql)).await?)
        };
        stage.check(name, program).await;
    }
}

#[tokio::test]
async fn both_sides_of_a_call_wait() {
    let (stage, counter) = with_sqlx().await;
    let service = async |tx, sql| {
        stage.in_locks(&tx, TOUCH).await?;
        call(stage.pactum.participate(|tx| (stage.in_counter)(tx, sql))).await
    };
    stage.check("the called service", service).await;

    let caller = async |tx, sql| -> Done {
        let mut branch = counter.begin(&tx).await?;
        let borrowed = branch.raw();
        call(stage.pactum.participate(async |tx| stage.in_locks(&tx, TOUCH).await)).await?;
        Ok(borrowed.execute(sql).await.map(drop)?)
    };
    stage.check("a caller with a borrowed connection", caller).await;
}

#[tokio::test]
async fn work_in_one_database_never_waits() {
    let (stage, _) = with_sqlx().await;
    let touch = |tx| (stage.in_counter)(tx, TOUCH);
    let here_and_in_a_service = async {
        stage.pactum.atomic(touch).await?;
        stage.pactum.atomic(|_| call(stage.pactum.participate(touch))).await
    };
    stage.beside(Rival::CommittedInLocks, here_and_in_a_service.boxed_local()).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_borrow_waits_behind_the_rollback_of_a_dropped_savepoint() {
    let (stage, counter) = with_sqlx().await;
    let program = async |tx, sql| -> Done {
        let mut branch = counter.begin(&tx).await?;
        branch.begin().await?.execute("SELECT 1 / 0").await.unwrap_err();
        stage.in_locks(&tx, TOUCH).await?;
        Ok(branch.execute(sql).await.map(drop)?)
    };
    stage.check("a dropped savepoint", program).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_rollback_to_a_savepoint_works_after_an_error_and_a_turn() {
    let (stage, counter) = with_sqlx().await;
    let program = async |tx, sql| -> Done {
        let mut branch = counter.begin(&tx).await?;
        branch.execute("SAVEPOINT own; SELECT 1 / 0").await.unwrap_err();
        stage.in_locks(&tx, TOUCH).await?;
        branch.execute("ROLLBACK TO own").await?;
        Ok(branch.execute(sql).await.map(drop)?)
    };
    stage.check("ROLLBACK TO", program).await;
}

#[tokio::test]
async fn after_a_wait_that_cannot_end_nothing_commits() {
    let (stage, counter) = with_sqlx().await;
    CATCH_UP.set(Duration::from_millis(100));
    let ignores_errors = async {
        let tx = stage.pactum.begin().await?;
        let mut branch = counter.begin(tx.context()).await?;
        let mut other = stage.locks.begin(tx.context()).await?;
        other.execute(TOUCH).await?;
        other.enlist().await?;
        branch.execute(MARK).await.ok();
        branch.enlist().await.ok();
        Ok(tx.commit().await?)
    };
    let error = stage.beside(Rival::CommittedInLocks, ignores_errors.boxed_local()).await.unwrap_err();
    assert!(error.to_string().contains("counter is behind"), "{error}");
}
