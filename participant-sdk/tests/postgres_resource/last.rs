//! The branch in the log's database commits together with the decision (B19).

use pactum::resource::BeginOptions;
use pactum::{BoxError, Context, Pactum, PostgresResource, Statement};
use pactum_test_kit::{Sql as _, assert_fails, postgres};

use crate::boxed::{AtomicBoxed as _, abort_of};
use crate::postgres_resource::bank::{Bank, PATIENCE, pool, until};
use crate::postgres_resource::shop::Shop;

impl Shop {
    /// Writes the key into both databases. `first` runs before that in the first one.
    async fn write(
        &self,
        tx: &Context,
        key: i64,
        declared: bool,
        first: &'static str,
    ) -> Result<(), BoxError> {
        const INSERT: &str = "INSERT INTO ledger (key) VALUES ($1)";
        let [a, b] = &self.resources;
        // The log's database must be the inner one.
        b.at_commit(tx, Statement::new(INSERT).bind(key)).await?;
        if declared {
            a.at_commit(tx, [Statement::new(first), Statement::new(INSERT).bind(key)]).await?;
        } else {
            let mut branch = a.begin(tx).await?;
            sqlx::raw_sql(first).execute(&mut *branch).await?;
            sqlx::query(INSERT).bind(key).execute(&mut *branch).await?;
        }
        Ok(())
    }

    async fn commit(&self, key: i64, declared: bool, first: &'static str) -> Result<(), BoxError> {
        self.pactum.begin().atomic_boxed(async |tx| self.write(&tx, key, declared, first).await).await
    }

    /// Whether one local transaction has written the key and a decision.
    async fn was_last(&self, key: i64) -> bool {
        assert!(self.banks[0].sees(key).await && self.banks[1].sees(key).await, "{key}");
        self.holds(&format!("FROM ledger l JOIN pactum.decisions d ON d.xmin = l.xmin WHERE key = {key}"))
            .await
    }

    /// Whether the rest of this query finds a row in the first database.
    async fn holds(&self, rest: &str) -> bool {
        self.banks[0].outside.value(&format!("SELECT EXISTS (SELECT {rest})")).await
    }

    /// Waits until the key is free in both databases, and checks that it is in neither.
    async fn has_lost(&self, key: i64) {
        for bank in &self.banks {
            bank.run(&format!("INSERT INTO ledger (key) VALUES ({key})")).await;
        }
    }
}

const NOTHING: &str = "SELECT 1";

const BLOCKED: &str = "wait_event = 'relation'";

/// Finds a last branch that has voted.
const WAITING: &str = "state = 'idle in transaction' \
    AND (application_name LIKE 'pactum %' OR pid IN (SELECT pid FROM pg_locks WHERE classid::int8 >> 18 = 7188)) \
    AND query ~ 'SET CONSTRAINTS|SET LOCAL idle_in.*application_name|^SELECT .current_setting..statement_timeout|^SELECT .CASE WHEN has_schema|^SELECT set_config..pactum.backend|^SELECT .current_setting..synchronous_standby'";

#[tokio::test]
async fn work_and_decision_are_one_commit_with_the_labels_as_they_were_given() {
    let shop = Shop::open(0).await;
    let label = "it's \\'); -- \u{e9}\u{1f600}";
    // The service's limit for idle sessions would end a branch that waits for a slow vote.
    shop.banks[0]
        .run(
            "CREATE FUNCTION patient() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
                 ASSERT current_setting('idle_in_transaction_session_timeout')::interval > '11s'; RETURN NEW; END $$;
             CREATE TRIGGER patient BEFORE INSERT ON pactum.decisions FOR EACH ROW WHEN (NEW.details <> '')
                 EXECUTE FUNCTION patient()",
        )
        .await;
    for (key, declared) in [(1, false), (2, true)] {
        let first = "SELECT set_config('idle_in_transaction_session_timeout', '10s', true), \
                     set_config('standard_conforming_strings', 'off', true)";
        let begin = shop.pactum.begin().timeout(PATIENCE).label("note", label);
        begin.atomic_boxed(async |tx| shop.write(&tx, key, declared, first).await).await.unwrap();
        assert!(shop.was_last(key).await);
    }
    let stored = "SELECT details::json -> 'labels' ->> 'note' FROM pactum.decisions";
    let stored: Vec<String> = shop.banks[0].outside.column(stored).await;
    assert_eq!(stored, [label; 2]);
    until("the finish mark", async || shop.holds("FROM pactum.progress WHERE finished_through = 2").await)
        .await;
}

/// As in the README. This program has neither a subscriber of `tracing` nor a logger of `log`.
#[tokio::test]
async fn a_program_that_logs_nothing_does_not_ask_for_standbys_after_a_commit() {
    let shop = Shop::open(0).await;
    shop.commit(1, false, "SELECT 1").await.unwrap();
    let last_queries = "SELECT query FROM pg_stat_activity WHERE datname = current_database()";
    let last: Vec<String> = shop.banks[1].outside.column(last_queries).await;
    let asks = |query: &String| query.starts_with("SELECT (current_setting('synchronous_standby_names')");
    assert!(!last.iter().any(asks), "{last:?}");
}

#[cfg(feature = "tokio-postgres")]
#[tokio::test]
async fn a_service_may_deallocate_the_statement_of_the_record() {
    let bank = Bank::open().await;
    let mut config = deadpool_postgres::Config::new();
    (config.url, config.pool) = (Some(bank.url.clone()), Some(deadpool_postgres::PoolConfig::new(2)));
    let (pactum, pool) = (
        Pactum::embedded_strict(&bank.url).await.unwrap(),
        config.create_pool(None, tokio_postgres::NoTls).unwrap(),
    );
    let resource = pactum.postgres_with("a", pool.clone(), &bank.url).await.unwrap();
    // So all branches get the other one.
    let _taken = pool.get().await.unwrap();
    for key in 0..4 {
        let insert = format!("INSERT INTO ledger (key) VALUES ({key})");
        let work = async |tx| Ok(resource.begin(&tx).await?.batch_execute(&insert).await?);
        pactum.begin().atomic_boxed(work).await.unwrap();
        if key == 1 {
            pool.get().await.unwrap().batch_execute("DEALLOCATE pactum_decide").await.unwrap();
        }
    }
}

#[tokio::test]
async fn a_session_of_sqlx_is_asked_again_after_it_has_lost_all_statements() {
    let mut shop = Shop::open(0).await;
    let pool = pool(&shop.banks[0].url, 2);
    shop.resources[0] = shop.pactum.postgres("two", pool.clone()).await.unwrap();
    // So all branches get the other one.
    let _taken = pool.acquire().await.unwrap();
    for (key, then) in (1..).zip(["DEALLOCATE ALL", "DISCARD ALL", NOTHING, NOTHING]) {
        shop.commit(key, false, NOTHING).await.unwrap();
        assert!(shop.was_last(key).await);
        let mut session = pool.acquire().await.unwrap();
        sqlx::Connection::clear_cached_statements(&mut *session).await.unwrap();
        session.run(then).await;
    }
}

#[tokio::test]
async fn a_revoked_right_aborts_one_transaction_and_later_branches_are_prepared() {
    const AS_CLERK: &str = "SELECT set_config('role', 'clerk_of_log', true)";
    Bank::open().await.run("CREATE ROLE clerk_of_log").await;
    for declared in [false, true] {
        let shop = Shop::open(0).await;
        let grant = "GRANT USAGE ON SCHEMA pactum TO clerk_of_log; \
                     GRANT ALL ON ALL TABLES IN SCHEMA pactum, public TO clerk_of_log";
        shop.banks[0].run(grant).await;
        for key in 0..8 {
            shop.commit(key, declared, AS_CLERK).await.unwrap();
            assert!(shop.was_last(key).await);
        }
        shop.banks[0].run("REVOKE INSERT ON pactum.decisions FROM clerk_of_log").await;
        let mut aborted = 0;
        for key in 8..16 {
            let work = async |tx| shop.write(&tx, key, declared, AS_CLERK).await;
            let ended = shop.pactum.atomic_once(work).await;
            if abort_of(&ended).is_some() {
                shop.has_lost(key).await;
                aborted += 1;
            } else {
                ended.unwrap();
                assert!(!shop.was_last(key).await);
            }
        }
        assert_eq!(aborted, 1);
    }
}

#[tokio::test]
async fn a_granted_right_takes_effect_in_an_open_session() {
    const AS_LEARNER: &str = "SELECT set_config('role', 'learner_of_log', true)";
    let mut shop = Shop::open(0).await;
    let pool = pool(&shop.banks[0].url, 2);
    shop.resources[0] = shop.pactum.postgres("two", pool.clone()).await.unwrap();
    // So all branches get the other one.
    let _taken = pool.acquire().await.unwrap();
    let set_up = "CREATE ROLE learner_of_log; GRANT USAGE ON SCHEMA pactum TO learner_of_log; \
                  GRANT ALL ON ledger TO learner_of_log";
    shop.banks[0].run(set_up).await;
    let keys = std::cell::Cell::new(0_i64);
    let is_last = async || {
        let key = keys.replace(keys.get() + 1);
        shop.commit(key, false, AS_LEARNER).await.unwrap();
        shop.was_last(key).await
    };
    assert!(!is_last().await);
    shop.banks[0].run("GRANT ALL ON ALL TABLES IN SCHEMA pactum TO learner_of_log").await;
    until("a last branch", is_last).await;
}

#[tokio::test]
async fn a_branch_that_does_not_fit_is_prepared() {
    let shop = Shop::open(0).await;
    shop.banks[0].run("CREATE ROLE not_for_logs; GRANT ALL ON ledger TO not_for_logs").await;
    let role = "SELECT set_config('role', 'not_for_logs', true)";
    for (key, declared) in [(2, false), (3, true)] {
        shop.commit(key, declared, role).await.unwrap();
        assert!(!shop.was_last(key).await);
    }
    let repeatable = shop.pactum.begin().atomic_boxed(async |tx| {
        shop.resources[1].at_commit(&tx, Statement::new("INSERT INTO ledger (key) VALUES (1)")).await?;
        let mut branch = shop.resources[0].begin_with(&tx, BeginOptions::new().repeatable_read()).await?;
        sqlx::raw_sql("INSERT INTO ledger (key) VALUES (1)").execute(&mut *branch).await?;
        Ok(())
    });
    repeatable.await.unwrap();
    assert!(!shop.was_last(1).await);
    let witnessed = Shop::with(Bank::open_with_marker().await, PostgresResource::witnessed).await;
    witnessed.commit(1, false, NOTHING).await.unwrap();
    assert!(!witnessed.was_last(1).await);
}

/// [H7, D13] A commit would accept these, and that of the foreign server could not be undone.
#[tokio::test]
async fn a_foreign_or_temporary_table_is_refused_as_in_a_prepared_branch() {
    let shop = Shop::open(0).await;
    let refused = async |key, declared, first| {
        let error = shop.commit(key, declared, first).await.unwrap_err();
        assert!(error.to_string().contains("0A000"), "{first}: {error}");
        shop.has_lost(key).await;
    };
    refused(1, false, "CREATE TEMPORARY TABLE scratch ()").await;
    shop.banks[0].lead_far_to(&shop.banks[1]).await;
    refused(2, false, "INSERT INTO far VALUES (4)").await;
    refused(3, true, "INSERT INTO far VALUES (4)").await;
    assert!(!shop.banks[1].sees(4).await);
}

#[tokio::test]
async fn a_cursor_with_hold_does_not_run_in_the_commit() {
    let shop = Shop::open(0).await;
    let failing = "DECLARE held CURSOR WITH HOLD FOR SELECT current_setting('no such setting')";
    shop.commit(1, false, failing).await.unwrap();
    assert!(shop.was_last(1).await);
}

/// Another vote of the transaction may need it.
#[tokio::test]
async fn the_only_connection_of_a_pool_does_not_wait_for_a_decision() {
    let mut shop = Shop::open(0).await;
    shop.resources[0] = shop.pactum.postgres("alone", pool(&shop.banks[0].url, 1)).await.unwrap();
    shop.commit(1, false, NOTHING).await.unwrap();
    assert!(!shop.was_last(1).await);
}

/// [D15]
#[tokio::test]
async fn a_deadlock_through_statements_that_wait_for_their_decision_is_found() {
    const INSERT: &str = "INSERT INTO ledger (key) VALUES (1)";
    let shop = Shop::open(0).await;
    let [a, b] = &shop.resources;
    let (has_begun, begun) = tokio::sync::oneshot::channel();
    let work = async |tx| {
        let mut second = b.begin(&tx).await?;
        sqlx::raw_sql(INSERT).execute(&mut *second).await?;
        has_begun.send(()).unwrap();
        shop.banks[0].until_session(WAITING).await;
        sqlx::raw_sql(INSERT).execute(&mut *a.begin(&tx).await?).await?;
        Ok::<_, BoxError>(())
    };
    let older = shop.pactum.atomic_once(work);
    let younger = async {
        begun.await.unwrap();
        let work = async |tx| shop.write(&tx, 1, true, NOTHING).await;
        // Its statements are then sorted, so that those in the log's database run first.
        shop.pactum.begin().without_waiting_rule().atomic_once(work).await
    };
    let (older, younger) = tokio::join!(older, younger);
    older.unwrap();
    assert!(abort_of(&younger).is_some_and(pactum::AbortReason::is_deadlock), "{younger:?}");
}

#[tokio::test]
async fn of_two_branches_in_the_logs_database_one_is_prepared() {
    let shop = Shop::open(0).await;
    let both = shop.pactum.begin().atomic_boxed(async |tx| {
        let mut other = shop.resources[0].begin_with(&tx, BeginOptions::new().separate()).await?;
        sqlx::raw_sql("INSERT INTO ledger (key) VALUES (2)").execute(&mut *other).await?;
        shop.write(&tx, 1, false, NOTHING).await
    });
    both.await.unwrap();
    shop.banks[1].run("INSERT INTO ledger (key) VALUES (2)").await;
    assert_ne!(shop.was_last(1).await, shop.was_last(2).await);
}

/// It has the same schema, and the row of the coordinator's incarnation.
#[tokio::test]
async fn a_copy_of_the_logs_database_gets_no_decision() {
    let shop = Shop::open(0).await;
    let [log, copy] = &shop.banks;
    Pactum::embedded_strict(&copy.url).await.unwrap().shutdown().await;
    let id: uuid::Uuid = log.outside.value("SELECT id FROM pactum.incarnations").await;
    copy.run(&format!("INSERT INTO pactum.incarnations (id, address) VALUES ('{id}', '')")).await;
    let only_there = shop.pactum.begin().atomic_boxed(async |tx| {
        let mut branch = shop.resources[1].begin(&tx).await?;
        Ok(sqlx::raw_sql("INSERT INTO ledger (key) VALUES (1)").execute(&mut *branch).await.map(drop)?)
    });
    only_there.await.unwrap();
    assert!(copy.sees(1).await && shop.holds("FROM pactum.decisions").await);
}

/// Each happens after the branch's vote, while the other branch waits for a lock.
#[tokio::test]
async fn an_abort_the_fence_the_floor_or_a_lost_session_keeps_work_and_decision_out() {
    const GATE: &str = "CREATE TABLE gate (); \
        CREATE FUNCTION pass() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN PERFORM FROM gate; RETURN NULL; END'; \
        CREATE CONSTRAINT TRIGGER pass AFTER INSERT ON ledger INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION pass()";
    let harms = [
        "INSERT INTO pactum.decisions (gid, incarnation, number, decision, reason_kind, reason_message) \
         VALUES (GID, OWNER, 0, 'abort', 'resolved', 'by hand')",
        "UPDATE pactum.incarnations SET ended_at = now()",
        "UPDATE pactum.log_state SET floor = GID",
        "SELECT pg_terminate_backend(PID, 60000)",
    ];
    for (harm, declared) in harms.into_iter().flat_map(|harm| [(harm, false), (harm, true)]) {
        let shop = Shop::open(0).await;
        shop.banks[1].run(GATE).await;
        let mut blocker = shop.banks[1].outside.begin().await.unwrap();
        blocker.run("LOCK gate").await;
        let (told, id) = tokio::sync::oneshot::channel();
        let committing = shop.pactum.atomic_once(async |tx| {
            told.send(tx.id()).unwrap();
            shop.write(&tx, 1, declared, NOTHING).await
        });
        let harming = async {
            let id = id.await.unwrap();
            // A vote has several statements, so the session is not idle all the time.
            shop.banks[1].until_session(BLOCKED).await;
            let pid = shop.banks[0].until_session(WAITING).await.to_string();
            let harm = harm.replace("GID", &format!("'{}'", id.gid.as_uuid())).replace("PID", &pid);
            shop.banks[0].run(&harm.replace("OWNER", &format!("'{}'", id.incarnation.as_uuid()))).await;
            blocker.rollback().await.unwrap();
        };
        let (ended, ()) = tokio::join!(committing, harming);
        assert!(abort_of(&ended).is_some(), "{harm}: {ended:?}");
        shop.has_lost(1).await;
    }
}

/// The commit is visible then, but a failover could lose it.
#[tokio::test]
async fn a_commit_whose_wait_for_the_standby_was_cancelled_is_not_told_before_it_is_replicated() {
    let server = postgres::own(&[]);
    let shop = Shop::with(Bank::open_on(&server).await, |resource| resource).await;
    let waits =
        |query| format!("FROM pg_stat_activity WHERE wait_event = 'SyncRep' AND query LIKE '{query}'");
    let cancel = async |query| {
        let cancelled =
            format!("FROM (SELECT pg_cancel_backend(pid) AS done {} OFFSET 0) it WHERE done", waits(query));
        until("a wait for the standby", async || shop.holds(&cancelled).await).await;
    };
    server.set("synchronous_standby_names", "missing").unwrap();
    // The setting takes effect a moment after the server has read it.
    let writes = async {
        loop {
            shop.banks[0].run("SELECT pg_logical_emit_message(true, 'first', '')").await;
        }
    };
    tokio::select! { () = writes => {}, () = cancel("%''first''%") => {} }
    let cancelling = async {
        cancel("%EXECUTE pactum_decide%").await;
        until("the local commit", async || shop.banks[0].sees(1).await).await;
        // The log's own write, which must reach the standby first.
        let barrier = waits("%pg_logical_emit_message%") + " AND query NOT LIKE '%''first''%'";
        until("the barrier", async || shop.holds(&barrier).await).await;
        assert!(!shop.banks[1].sees(1).await);
        server.set("synchronous_standby_names", "").unwrap();
    };
    let mut committing = Box::pin(shop.commit(1, false, NOTHING));
    tokio::select! {
        ended = &mut committing => panic!("without the standby it has ended: {ended:?}"),
        () = cancelling => {}
    }
    committing.await.unwrap();
    assert!(shop.was_last(1).await);
}

/// All versions end an incarnation and raise the floor in this way.
#[tokio::test]
async fn a_record_waits_for_the_fence_and_the_floor_and_locks_no_row() {
    for (table, change) in [
        ("incarnations", "ended_at = now()"),
        ("log_state", "floor = 'ffffffff-ffff-7fff-bfff-ffffffffffff'"),
    ] {
        let shop = Shop::open(0).await;
        shop.commit(1, false, NOTHING).await.unwrap();
        assert!(shop.was_last(1).await);
        assert!(!shop.holds(&format!("FROM pactum.{table} t JOIN ledger l ON t.xmax = l.xmin")).await);
        let mut other = shop.banks[0].outside.begin().await.unwrap();
        let sql = format!("LOCK pactum.{table} IN EXCLUSIVE MODE; UPDATE pactum.{table} SET {change}");
        other.run(&sql).await;
        let work = async |tx| shop.write(&tx, 2, false, NOTHING).await;
        let ending = async {
            shop.banks[0].until_session("wait_event_type = 'Lock' AND query ~ 'pactum_decide'").await;
            other.commit().await.unwrap();
        };
        let (ended, ()) = tokio::join!(shop.pactum.atomic_once(work), ending);
        assert!(abort_of(&ended).is_some(), "{table}: {ended:?}");
        shop.has_lost(2).await;
    }
}

#[tokio::test]
async fn a_new_deferred_constraint_is_checked_at_the_vote() {
    let shop = Shop::open(0).await;
    shop.commit(1, false, NOTHING).await.unwrap();
    shop.banks[0].run("CREATE TABLE later (id int UNIQUE DEFERRABLE INITIALLY DEFERRED)").await;
    assert_fails(shop.commit(2, false, "INSERT INTO later VALUES (1), (1)").await, "later_id_key");
    shop.has_lost(2).await;
}
