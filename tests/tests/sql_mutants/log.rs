//! The statements of the decision log.

use std::sync::Arc;

use pactum_coordinator::decision_log::postgres::{PostgresLog, PostgresLogOptions};
use pactum_coordinator::decision_log::{DecisionLog as _, DecisionLogError, DecisionWriter, Proposal};
use pactum_core::id::{Gid, Incarnation};
use pactum_core::outcome::{Decision, LookUpResult, ProposalResult};
use pactum_log_contract::{abort, commit, gid};
use pactum_postgres_server::PostgresServer;
use pactum_test_kit::postgres;
use pactum_test_kit::wait::until;
use pactum_tests::rewrite::Rule;
use sqlx::{PgPool, Row as _};
use tokio::task::JoinHandle;

use crate::sql_mutants::{Front, Verdict, caught, require};

/// A log whose statements pass the mutant.
struct Log {
    log: Arc<PostgresLog>,
    /// Its database, without the mutant.
    direct: PgPool,
}

impl Log {
    async fn open(front: &Front, server: &PostgresServer) -> Result<Self, DecisionLogError> {
        let url = postgres::database(server, "log");
        let direct = PgPool::connect_lazy(&url).unwrap();
        let options = PostgresLogOptions::from_url(&front.url(server, &url).await)?;
        Ok(Self { log: Arc::new(PostgresLog::open(options).await?), direct })
    }

    /// On the server that the tests share.
    async fn shared(front: &Front) -> Self {
        Self::open(front, postgres::shared()).await.unwrap()
    }

    async fn started(&self) -> (Incarnation, Box<dyn DecisionWriter>) {
        (self.log.start_incarnation("here").await.unwrap(), self.log.open_writer().await.unwrap())
    }

    /// Proposes up to five times, until the answer is known.
    async fn propose(&self, by: Incarnation, proposal: Proposal) -> ProposalResult {
        self.propose_in(Size::Single, by, proposal).await
    }

    async fn propose_in(&self, size: Size, by: Incarnation, proposal: Proposal) -> ProposalResult {
        let mut batch = vec![proposal];
        if size == Size::Batch {
            batch.push(abort(by, companion()));
        }
        let mut answer = ProposalResult::Unknown;
        for _ in 0..5 {
            let mut writer = self.log.open_writer().await.unwrap();
            answer = writer.write(by, &batch).await.remove(0);
            if answer != ProposalResult::Unknown {
                break;
            }
        }
        answer
    }

    /// The decisions in the log, by gid.
    async fn decisions(&self) -> Vec<(Gid, String)> {
        decisions(&self.direct).await
    }

    /// The same without the one that completes a batch.
    async fn decisions_without_companion(&self) -> Vec<(Gid, String)> {
        let mut found = self.decisions().await;
        found.retain(|(gid, _)| *gid != companion());
        found
    }

    /// Waits until that many of the log's sessions meet the condition.
    async fn until(&self, condition: &str, count: usize) {
        until(condition, async || postgres::sessions(&self.direct, condition).await.len() >= count).await;
    }
}

/// A single commit is written by another statement than a batch, so that a clause in both needs two mutants.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Size {
    Single,
    Batch,
}

/// The second transaction of a batch.
fn companion() -> Gid {
    gid(999)
}

async fn decisions(direct: &PgPool) -> Vec<(Gid, String)> {
    let query = sqlx::query("select gid, decision from pactum.decisions order by gid");
    let rows = query.fetch_all(direct).await.unwrap();
    rows.iter().map(|row| (Gid::from_uuid(row.get(0)), row.get(1))).collect()
}

fn write(
    mut writer: Box<dyn DecisionWriter>,
    by: Incarnation,
    batch: Vec<Proposal>,
) -> JoinHandle<(Box<dyn DecisionWriter>, Vec<ProposalResult>)> {
    tokio::spawn(async move {
        let results = writer.write(by, &batch).await;
        (writer, results)
    })
}

async fn no_commit_of_a_batch_follows_the_end(front: &Front) -> Verdict {
    no_commit_follows_the_end(front, 2).await
}

async fn no_single_commit_follows_the_end(front: &Front) -> Verdict {
    no_commit_follows_the_end(front, 1).await
}

/// Ends an incarnation while it writes commits (H8). Once it is ended, no other commit of it may appear.
async fn no_commit_follows_the_end(front: &Front, commits: u64) -> Verdict {
    let log = Log::shared(front).await;
    let (own, writer) = log.started().await;
    // Another transaction's row holds the writer up after it has read the fence.
    let mut blocker = log.direct.begin().await.unwrap();
    let hold =
        "insert into pactum.decisions (gid, incarnation, number, decision, reason_kind, reason_message)
                values ($1, gen_random_uuid(), 0, 'abort', 'owner-ended', 'closed')";
    sqlx::query(hold).bind(gid(1).as_uuid()).execute(&mut *blocker).await.unwrap();
    let writing = write(writer, own, (1..=commits).map(|n| commit(own, gid(n), n)).collect());
    log.until("wait_event_type = 'Lock'", 1).await;
    // Without the table lock that ending an incarnation also takes, since that lock would hide a missing fence.
    let direct = log.direct.clone();
    let ending = tokio::spawn(async move {
        let end = "update pactum.incarnations set ended_at = now() where ended_at is null";
        sqlx::query(end).execute(&direct).await.unwrap();
        decisions(&direct).await
    });
    until("the end of the incarnation, or its wait for the writer", async || {
        let in_queue = postgres::sessions(&log.direct, postgres::WAITS_FOR_LOCK).await;
        ending.is_finished() || in_queue.len() >= 2
    })
    .await;
    blocker.rollback().await.unwrap();
    let (_, results) = writing.await.unwrap();
    let at_the_end = ending.await.unwrap();
    let later = log.decisions().await;
    if later == at_the_end {
        return Ok(());
    }
    let (later, at_the_end) = (later.len(), at_the_end.len());
    Err(format!(
        "the log had {at_the_end} commits when the incarnation was ended, and {later} later; the writer was told {results:?}"
    ))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_fence_with_for_key_share_is_caught_with_a_batch() {
    let mutant = [Rule::Replace("ended_at IS NULL FOR SHARE", "ended_at IS NULL FOR KEY SHARE")];
    caught("FOR KEY SHARE as fence", &mutant, no_commit_of_a_batch_follows_the_end).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_fence_read_without_a_lock_is_caught_with_a_batch() {
    let mutant = [Rule::Replace("ended_at IS NULL FOR SHARE", "ended_at IS NULL")];
    caught("fence read without a lock", &mutant, no_commit_of_a_batch_follows_the_end).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_fence_with_for_key_share_is_caught_with_a_single_commit() {
    let mutant = [Rule::Replace("ended_at IS NULL FOR SHARE", "ended_at IS NULL FOR KEY SHARE")];
    caught("FOR KEY SHARE as fence", &mutant, no_single_commit_follows_the_end).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_fence_read_without_a_lock_is_caught_with_a_single_commit() {
    let mutant = [Rule::Replace("ended_at IS NULL FOR SHARE", "ended_at IS NULL")];
    caught("fence read without a lock", &mutant, no_single_commit_follows_the_end).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn taking_a_commit_of_an_ended_incarnation_is_caught_with_a_single_commit() {
    taking_a_commit_of_an_ended_incarnation_is_caught(Size::Single).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn taking_a_commit_of_an_ended_incarnation_is_caught_with_a_batch() {
    taking_a_commit_of_an_ended_incarnation_is_caught(Size::Batch).await;
}

/// H10.
async fn taking_a_commit_of_an_ended_incarnation_is_caught(size: Size) {
    let mutant = [Rule::Replace("p.incarnation = (SELECT id FROM fence)", "true")];
    caught("the end of an incarnation ignored", &mutant, async |front: &Front| {
        let log = Log::shared(front).await;
        let (own, _) = log.started().await;
        log.log.end_incarnation(own).await.unwrap();
        let answer = log.propose_in(size, own, commit(own, gid(1), 1)).await;
        let found = log.decisions_without_companion().await;
        let violation =
            format!("an ended incarnation was told {answer:?}; commits in the log: {}", found.len());
        require(answer == ProposalResult::Fenced && found.is_empty(), violation)
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn taking_a_commit_below_the_floor_is_caught_with_a_single_commit() {
    taking_a_commit_below_the_floor_is_caught(Size::Single).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn taking_a_commit_below_the_floor_is_caught_with_a_batch() {
    taking_a_commit_below_the_floor_is_caught(Size::Batch).await;
}

/// H1.
async fn taking_a_commit_below_the_floor_is_caught(size: Size) {
    let mutant = [Rule::Replace("p.gid > state.floor", "true")];
    caught("floor not tested by a write", &mutant, async |front: &Front| {
        let log = Log::shared(front).await;
        let (own, _) = log.started().await;
        assert_eq!(log.log.raise_floor(gid(5)).await.unwrap(), gid(5));
        let answer = log.propose_in(size, own, commit(own, gid(4), 1)).await;
        let found = log.decisions_without_companion().await;
        let violation =
            format!("a commit below the floor was answered {answer:?}; commits in the log: {}", found.len());
        require(answer == ProposalResult::Forgotten && found.is_empty(), violation)
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn unsorted_batches_are_caught() {
    // H8: each session sorts its batch in an order of its own.
    let mutant = [Rule::Replace("ORDER BY p.gid", "ORDER BY md5(p.gid::text || pg_backend_pid()::text)")];
    let server = postgres::own(&[("deadlock_timeout", "50ms")]);
    caught("unsorted batches", &mutant, async |front: &Front| {
        let log = Log::open(front, &server).await.unwrap();
        let ((own, mut one), (other, mut two)) = (log.started().await, log.started().await);
        // Without a pause at each row, a busy machine runs one batch after the other.
        let pause = "CREATE FUNCTION public.pause() RETURNS trigger LANGUAGE plpgsql AS \
                     $$ BEGIN PERFORM pg_sleep(0.003); RETURN new; END $$; \
                     CREATE TRIGGER pause BEFORE INSERT ON pactum.decisions \
                     FOR EACH ROW EXECUTE FUNCTION public.pause()";
        sqlx::raw_sql(pause).execute(&log.direct).await.unwrap();
        for round in 0..30_u64 {
            let gids = || (1..=10_u64).map(move |n| gid(round * 10 + n));
            let up = gids().zip(round * 10..).map(|(gid, n)| commit(own, gid, n + 1)).collect();
            let down = gids().map(|gid| abort(own, gid)).collect();
            let (first, second) = futures::join!(write(one, own, up), write(two, other, down));
            let ((first_writer, first), (second_writer, second)) = (first.unwrap(), second.unwrap());
            if first.contains(&ProposalResult::Unknown) || second.contains(&ProposalResult::Unknown) {
                return Err(format!("two batches deadlocked in round {round}"));
            }
            (one, two) = (first_writer, second_writer);
        }
        Ok(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn replacing_a_decision_is_caught_with_a_single_commit() {
    replacing_a_decision_is_caught(Size::Single).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn replacing_a_decision_is_caught_with_a_batch() {
    replacing_a_decision_is_caught(Size::Batch).await;
}

/// AC2.
async fn replacing_a_decision_is_caught(size: Size) {
    let mutant = [Rule::Replace(
        "ON CONFLICT (gid) DO NOTHING\nRETURNING",
        "ON CONFLICT (gid) DO UPDATE SET incarnation = excluded.incarnation, number = excluded.number,
         decision = excluded.decision, reason_kind = excluded.reason_kind,
         reason_message = excluded.reason_message, branches = excluded.branches\nRETURNING",
    )];
    caught("the later decision replaces the earlier", &mutant, async |front: &Front| {
        let log = Log::shared(front).await;
        let (own, _) = log.started().await;
        assert_eq!(log.propose(own, abort(own, gid(1))).await, ProposalResult::Won);
        let answer = log.propose_in(size, own, commit(own, gid(1), 1)).await;
        let found = log.decisions_without_companion().await;
        let lost = matches!(&answer, ProposalResult::Lost(record) if record.decision == Decision::Abort);
        let violation =
            format!("AC2: after an abort, a commit was answered {answer:?}, and the log says {found:?}");
        require(lost && found == [(gid(1), "abort".to_owned())], violation)
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn reading_the_earlier_decision_in_the_statement_that_inserts_is_caught() {
    // H8: a SELECT in the inserting statement does not see rows that were committed while it waited.
    let mutant = [Rule::Replace("d.gid = ANY ($1)", "d.gid = ANY ($1) AND false")];
    caught("the earlier decision is not found", &mutant, async |front: &Front| {
        let log = Log::shared(front).await;
        let (own, _) = log.started().await;
        assert_eq!(log.propose(own, commit(own, gid(1), 1)).await, ProposalResult::Won);
        let answer = log.propose(own, abort(own, gid(1))).await;
        let lost = matches!(&answer, ProposalResult::Lost(record) if record.decision == Decision::Commit);
        require(lost, format!("an abort of a committed transaction is answered {answer:?} each time"))
    })
    .await;
}

/// A server whose write-ahead log reaches the disk only when a commit forces it.
fn lazy() -> PostgresServer {
    postgres::own(&[("wal_writer_delay", "10s"), ("wal_writer_flush_after", "1GB"), ("autovacuum", "off")])
}

/// Acknowledged commits are still there after the server was killed (I1).
async fn acknowledged_commits_survive_a_kill(front: &Front, server: &PostgresServer) -> Verdict {
    let log = match Log::open(front, server).await {
        Ok(log) => log,
        Err(refused @ DecisionLogError::Refused { .. }) => {
            return Err(format!("the log was refused: {refused}"));
        }
        Err(other) => panic!("{other}"),
    };
    // Several rounds, because the server may happen to have written everything before it is killed.
    for round in 1..=3_u32 {
        let (own, mut writer) = log.started().await;
        for n in 1..=50_u32 {
            let proposal = commit(own, gid(u64::from(round * 100 + n)), n.into());
            assert_eq!(writer.write(own, &[proposal]).await, [ProposalResult::Won]);
        }
        server.kill().unwrap();
        server.restart().unwrap();
        let found = until("the log after its restart", async || {
            let query =
                sqlx::query_scalar::<_, i64>("select count(*) from pactum.decisions where number > 0");
            query.fetch_one(&log.direct).await.ok()
        })
        .await;
        if found != i64::from(round) * 50 {
            return Err(format!("I1: of {} acknowledged commits {found} survived a SIGKILL", round * 50));
        }
        // The pool's connections ended with the server; this replaces them.
        drop(log.log.look_up(&[gid(1)]).await);
    }
    Ok(())
}

const COMMIT_LAZILY: Rule = Rule::Replace("SET synchronous_commit = on", "SET synchronous_commit = off");

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_log_with_synchronous_commit_off_is_refused_at_connect() {
    let server = lazy();
    caught("synchronous_commit off", &[COMMIT_LAZILY], async |front: &Front| {
        match acknowledged_commits_survive_a_kill(front, &server).await {
            Err(violation) if violation.starts_with("I1") => panic!("it was not refused: {violation}"),
            verdict => verdict,
        }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn synchronous_commit_off_behind_the_checks_is_caught() {
    let mutant = [
        COMMIT_LAZILY,
        Rule::Replace("current_setting('synchronous_commit')", "'on'::text"),
        Rule::Replace("set_config('synchronous_commit',", "set_config('pactum.without_effect',"),
    ];
    let server = lazy();
    caught("synchronous_commit off, and the checks deceived", &mutant, async |front: &Front| {
        acknowledged_commits_survive_a_kill(front, &server).await
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn acting_on_a_row_that_was_never_replicated_is_caught() {
    // B6.
    let mutant =
        [Rule::Replace("pg_catalog.pg_logical_emit_message(true, 'pactum', 'barrier') IS NOT NULL", "true")];
    caught("no barrier before another process's row is used", &mutant, async |front: &Front| {
        let primary = postgres::own(&[]);
        let log = Log::open(front, &primary).await.unwrap();
        let (own, writer) = log.started().await;
        let standby = primary.standby("s1").unwrap();
        primary.wait_for_standbys(&["s1"]).unwrap();
        standby.detach().unwrap();
        // The commit's wait for the standby is cancelled. Its row is then visible, and only on the primary.
        let writing = write(writer, own, vec![commit(own, gid(1), 1)]);
        log.until("wait_event = 'SyncRep'", 1).await;
        let cancel = "select pg_cancel_backend(pid) from pg_stat_activity where wait_event = 'SyncRep'";
        sqlx::query(cancel).execute(&log.direct).await.unwrap();
        assert_eq!(writing.await.unwrap().1, [ProposalResult::Unknown]);
        assert_eq!(log.decisions().await, [(gid(1), "commit".to_owned())]);
        let asked = Arc::clone(&log.log);
        let asking = tokio::spawn(async move { asked.look_up(&[gid(1)]).await });
        until("an answer, or a wait for the standby", async || {
            let query = "select count(*) from pg_stat_activity where wait_event = 'SyncRep'";
            let count: i64 = sqlx::query_scalar(query).fetch_one(&log.direct).await.ok()?;
            (asking.is_finished() || count > 0).then_some(())
        })
        .await;
        primary.kill().unwrap();
        let answer = asking.await.unwrap();
        standby.promote().unwrap();
        let name = log.direct.connect_options().get_database().unwrap().to_owned();
        let left = standby.psql(&name, "select count(*) from pactum.decisions").unwrap();
        match answer {
            Ok(found) if matches!(found[0], LookUpResult::Stands(_)) && left == "0" => {
                Err("a commit was reported that the failover lost".to_owned())
            }
            _ => Ok(()),
        }
    })
    .await;
}
