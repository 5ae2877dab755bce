//! A process is killed at a named step of a transfer and started again. Then all must agree on the outcome.
//!
//! The process sends itself SIGKILL when it reaches the step. Where the protocol allows only one outcome, the test
//! says which.

use std::time::Duration;

use pactum_test_kit::wait::until;
use pactum_tests::cluster::new_log;
use pactum_tests::history::Told;
use pactum_tests::process::{At, Role, coordinator};

use crate::support::Banks;

/// The process that is killed.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Victim {
    Coordinator,
    BankB,
}

/// What the outcome must be.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Expect {
    Committed,
    Aborted,
    /// The kill races with a message.
    Either,
}

/// Makes a transfer during which the victim dies when it reaches the step for the nth time, and restarts. The next
/// transfer must commit.
async fn killed_at(victim: Victim, step: &'static str, nth: u32, expect: Expect) {
    let at = Some(At::Kill(step, nth));
    let c = coordinator(&new_log(), at.filter(|_| victim == Victim::Coordinator)).await;
    let banks @ Banks { coordinator: c, b, pactum, .. } =
        &Banks::around(c, at.filter(|_| victim == Victim::BankB)).await;

    let during = banks.transfer_within(Duration::from_secs(15), "1", 7);
    let dying: &Role = if victim == Victim::Coordinator { c } else { &b.role };
    let restart = dying.restart_after_death();
    let (done, ()) = futures::join!(during, restart);
    let told = done.told;

    let counts = banks.check([done.clone()]).await;
    match expect {
        Expect::Committed => assert_eq!(counts, (1, 0), "{step}: {done:?}"),
        Expect::Aborted => assert_eq!(counts, (0, 1), "{step}: {done:?}"),
        Expect::Either => {}
    }
    // A later question has the same answer (AC2).
    if told != Told::Unknown && !done.branches.is_empty() {
        let again = pactum_tests::history::definite_outcome(pactum, done.id.unwrap(), &done.branches).await;
        assert_eq!(again, told, "{step}");
    }
    let commits =
        async || banks.transfer_within(Duration::from_secs(15), "2", 3).await.told == Told::Committed;
    until("a transfer after the crash", commits).await;
}

macro_rules! crash_points {
    ($($(#[$doc:meta])* $name:ident: $victim:ident $step:literal $nth:literal $expect:ident;)*) => {
        $(
            $(#[$doc])*
            #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
            async fn $name() {
                killed_at(Victim::$victim, $step, $nth, Expect::$expect).await;
            }
        )*
    };
}

crash_points! {
    /// A1, A2.
    coordinator_killed_after_the_first_prepare_aborts: Coordinator "prepare-sent" 1 Aborted;
    /// A2.
    coordinator_killed_after_the_last_prepare_aborts: Coordinator "prepare-sent" 2 Aborted;
    /// A2.
    coordinator_killed_after_the_first_vote_aborts: Coordinator "vote-received" 1 Aborted;
    /// A3: yes votes alone are no decision.
    coordinator_killed_between_the_last_vote_and_the_log_aborts: Coordinator "vote-received" 2 Aborted;
    /// A3, A4.
    coordinator_killed_before_the_decision_is_written_aborts: Coordinator "decision-handed-over" 1 Aborted;
    /// A5.
    coordinator_killed_after_the_decision_commits: Coordinator "decision-durable" 1 Committed;
    /// A6 in part: the decision was sent to one branch.
    coordinator_killed_after_the_first_commit_was_sent_commits: Coordinator "decision-sent" 1 Committed;
    /// A6.
    coordinator_killed_after_the_last_commit_was_sent_commits: Coordinator "decision-sent" 2 Committed;
    /// A7.
    coordinator_killed_after_the_first_ack_commits: Coordinator "branch-finished" 1 Committed;
    /// A7, A8.
    coordinator_killed_after_the_last_ack_commits: Coordinator "branch-finished" 2 Committed;
    /// A8.
    coordinator_killed_at_the_end_record_commits: Coordinator "end-recorded" 1 Committed;

    /// C1.
    participant_killed_before_preparing_aborts: BankB "prepare-received" 1 Aborted;
    /// C1.
    participant_killed_after_its_work_aborts: BankB "work-done" 1 Aborted;
    /// C2.
    participant_killed_before_it_sends_its_vote_aborts: BankB "prepared" 1 Aborted;
    /// C2 or C3: the vote may have arrived.
    participant_killed_after_it_sent_its_vote_follows_the_decision: BankB "vote-sent" 1 Either;
    /// C3.
    participant_killed_when_it_receives_commit_commits: BankB "decision-received" 1 Committed;
    /// C4.
    participant_killed_before_it_acknowledges_commits: BankB "branch-ended" 1 Committed;
    /// C4, E9.
    participant_killed_after_its_ack_commits: BankB "ack-sent" 1 Committed;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn coordinator_killed_while_it_recovers_recovers_at_the_next_start() {
    // A5 twice: it dies after the decision, and again after it has read the unfinished commits.
    let banks @ Banks { coordinator: c, .. } = &Banks::killed_at("decision-durable", 1).await;
    let restarts = async {
        c.died().await;
        c.restart(Some(At::Kill("recovery-scanned", 1))).await;
        c.restart_after_death().await;
    };
    let during = banks.transfer_within(Duration::from_secs(15), "1", 7);
    let (done, ()) = futures::join!(during, restarts);
    assert_eq!(banks.check([done]).await, (1, 0));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn participant_killed_while_it_recovers_recovers_at_the_next_start() {
    // C3, then C10.
    let banks @ Banks { coordinator: c, b, .. } = &Banks::paused_at("decision-durable", 1).await;
    let restarts = async {
        c.paused().await;
        b.role.kill().await;
        // The bank may need an answer of the coordinator before it is ready.
        futures::join!(b.role.restart(Some(At::Kill("recovery-scanned", 1))), async { c.resume() });
        b.role.restart_after_death().await;
    };
    let during = banks.transfer_within(Duration::from_secs(15), "1", 7);
    let (done, ()) = futures::join!(during, restarts);
    assert_eq!(banks.check([done]).await, (1, 0));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn participant_killed_when_it_inquires_inquires_again() {
    // A3, then C10.
    let c = coordinator(&new_log(), Some(At::Kill("vote-received", 2))).await;
    let banks @ Banks { coordinator: c, b, .. } = &Banks::around(c, Some(At::Kill("inquiry-sent", 1))).await;
    // The application disappears as well. If it asked again, the coordinator would abort the transaction and tell the
    // branches, and no inquiry would be needed.
    banks.abandon_transfer("1", 7, c.died()).await;
    c.restart(None).await;
    b.role.restart_after_death().await;
    assert_eq!(banks.check([]).await, (0, 0));
}
