//! Leases: one holder at a time, and no commit of a former one.

use std::time::Duration;

use futures::future::join_all;
use pactum::resource::{BeginOptions, BranchContext, Evidence};
use pactum::{AbortReason, BranchError, Lease, LeaseError, Resource as _, Statement};
use pactum_test_kit::{Cut, Proxy};

use crate::postgres_resource::bank::{Bank, PATIENCE, insert, pool, server, until, write, yes};

const NAME: &str = "pay interest";

/// The time of leases that are renewed in these tests: every two seconds, with as long for an answer as this.
const RENEWED: Duration = Duration::from_secs(6);

/// A database with the table, in which nobody has the lease.
async fn open() -> Bank {
    let bank = Bank::open().await;
    Lease::install(&bank.outside).await.unwrap();
    bank
}

async fn acquire(bank: &Bank) -> Option<Lease> {
    Lease::acquire(&bank.outside, NAME, PATIENCE).await.unwrap()
}

/// The time of all leases is up, as if the holders had been paused or the database's clock had been set.
async fn expire(bank: &Bank) {
    bank.run("UPDATE pactum_participant.lease SET until = '-infinity'").await;
}

/// Works in a branch that checks the lease, up to the vote.
async fn vote(
    bank: &Bank,
    lease: &Lease,
    options: BeginOptions,
) -> (BranchContext, Result<Evidence, AbortReason>) {
    let (branch, mut work) = bank.work_with(options).await;
    let checked = work.check(lease).await;
    if checked.is_ok() {
        write(&mut work, lease.token()).await;
    }
    // A service that ignores the error does not get its work committed.
    let enlisted = work.enlist().await;
    assert_eq!(enlisted.is_ok(), checked.is_ok());
    match (checked, bank.resource.prepare(&branch, None).await) {
        (Ok(()), voted) => (branch, Ok(yes(voted))),
        (Err(BranchError::Ended(reason)), Err(_)) => (branch, Err(reason)),
        other => panic!("{other:?}"),
    }
}

/// The same work as statements that are sent with the vote.
fn checked_work(lease: &Lease) -> Vec<Statement> {
    vec![Statement::check(lease), insert(lease.token())]
}

#[tokio::test]
async fn of_all_that_ask_at_once_one_gets_the_lease() {
    let bank = open().await;
    for _ in 0..3 {
        let all = join_all((0..8).map(|_| acquire(&bank))).await;
        assert_eq!(all.iter().flatten().count(), 1);
        assert!(acquire(&bank).await.is_none(), "not even this process gets it again");
        all.into_iter().flatten().next().unwrap().release().await.unwrap();
    }
}

#[tokio::test]
async fn a_holder_that_was_replaced_can_do_nothing_any_more() {
    let bank = open().await;
    let first = acquire(&bank).await.unwrap();
    expire(&bank).await;
    let second = acquire(&bank).await.unwrap();
    assert!(second.token() > first.token());

    assert_eq!(first.renew().await, Err(LeaseError::Lost));
    let (_, voted) = vote(&bank, &first, BeginOptions::new()).await;
    assert!(voted.unwrap_err().message.contains("lease is lost"));
    let (_, _, voted) = bank.vote(checked_work(&first)).await;
    assert!(voted.unwrap_err().message.contains("lease is lost"));
    assert_eq!(bank.prepared_count().await, 0);

    // This must not release the successor's lease.
    assert_eq!(first.release().await, Err(LeaseError::Lost));
    assert!(acquire(&bank).await.is_none());
    second.renew().await.unwrap();
    second.release().await.unwrap();
    assert!(acquire(&bank).await.is_some());
}

#[tokio::test]
async fn nobody_takes_over_between_a_checked_vote_and_the_decision() {
    let bank = open().await;
    for by_statements in [false, true] {
        let lease = acquire(&bank).await.unwrap();
        let (resource, branch, voted) = if by_statements {
            bank.vote(checked_work(&lease)).await
        } else {
            let (branch, voted) = vote(&bank, &lease, BeginOptions::new()).await;
            (bank.restarted(), branch, voted)
        };
        lease.renew().await.expect("the holder is not kept from renewing");
        expire(&bank).await;
        assert!(acquire(&bank).await.is_none());
        let evidence = voted.unwrap();
        resource.commit(&branch, &evidence, Some(&evidence)).await.unwrap();
        assert!(bank.sees(lease.token()).await);
        let successor = acquire(&bank).await.unwrap();
        assert_eq!(lease.renew().await, Err(LeaseError::Lost));
        successor.release().await.unwrap();
    }
}

/// The clock decides who may take over, not who may commit.
#[tokio::test]
async fn a_lease_whose_time_is_up_is_good_until_another_holder_takes_it() {
    let bank = open().await;
    let lease = acquire(&bank).await.unwrap();
    expire(&bank).await;
    let (branch, voted) = vote(&bank, &lease, BeginOptions::new()).await;
    bank.resource.abort(&branch, Some(&voted.unwrap())).await.unwrap();
    lease.renew().await.unwrap();
    assert!(acquire(&bank).await.is_none());
}

/// The snapshot of such a branch is older than the renewal or the takeover.
#[tokio::test]
async fn a_branch_with_an_old_snapshot_is_refused_only_after_a_takeover() {
    let bank = open().await;
    let lease = acquire(&bank).await.unwrap();
    for taken_over in [false, true] {
        let options = BeginOptions::new().repeatable_read();
        let (_, mut work) = bank.work_with(options).await;
        sqlx::query("SELECT FROM ledger").execute(&mut *work).await.unwrap();
        lease.renew().await.unwrap();
        if taken_over {
            expire(&bank).await;
            drop(acquire(&bank).await.unwrap());
        }
        assert_eq!(work.check(&lease).await.is_ok(), !taken_over);
        work.leave().await;
    }
}

#[tokio::test]
async fn a_token_that_a_restored_database_gave_out_again_belongs_to_its_new_holder() {
    let bank = open().await;
    let lease = acquire(&bank).await.unwrap();
    bank.run("UPDATE pactum_participant.lease SET holder = gen_random_uuid()").await;
    assert_eq!(lease.renew().await, Err(LeaseError::Lost));
    assert!(vote(&bank, &lease, BeginOptions::new()).await.1.is_err());
    assert_eq!(lease.release().await, Err(LeaseError::Lost));
    assert!(acquire(&bank).await.is_none());
}

#[tokio::test]
async fn tokens_grow_even_if_the_database_or_its_clock_goes_back() {
    let bank = open().await;
    let first = acquire(&bank).await.unwrap();
    bank.run("DELETE FROM pactum_participant.lease").await;
    assert!(acquire(&bank).await.unwrap().token() > first.token());
    // What a clock far in the future had led to.
    let token = 1_i64 << 60;
    bank.run("UPDATE pactum_participant.lease SET until = '-infinity', token = 1::bigint << 60").await;
    assert_eq!(acquire(&bank).await.unwrap().token(), token + 1);
}

#[tokio::test]
async fn names_and_times_outside_of_their_limits_are_refused() {
    let bank = open().await;
    let year = Duration::from_hours(365 * 24);
    for (name, ttl, is_good) in [
        (r"it's \ $1".to_owned(), year, true),
        ("ü".repeat(100), Duration::from_millis(1), true),
        (String::new(), PATIENCE, false),
        ("x".repeat(201), PATIENCE, false),
        ("a\0b".to_owned(), PATIENCE, false),
        (NAME.to_owned(), Duration::ZERO, false),
        (NAME.to_owned(), Duration::from_micros(999), false),
        (NAME.to_owned(), year + Duration::from_millis(1), false),
        (NAME.to_owned(), Duration::MAX, false),
    ] {
        match Lease::acquire(&bank.outside, &name, ttl).await {
            Ok(Some(_)) => assert!(is_good, "{name:?} {ttl:?}"),
            Err(LeaseError::InvalidInput(_)) => assert!(!is_good, "{name:?} {ttl:?}"),
            other => panic!("{name:?} {ttl:?}: {other:?}"),
        }
    }
}

/// The marker tables change how transactions commit, so a service must ask for them.
#[tokio::test]
async fn leases_need_their_own_table_and_nothing_else() {
    let bank = Bank::open().await;
    let error = Lease::acquire(&bank.outside, NAME, PATIENCE).await.unwrap_err();
    assert!(matches!(&error, LeaseError::Unknown(_)), "{error}");
    assert!(error.to_string().contains("Lease::install"), "{error}");
    for _ in 0..2 {
        Lease::install(&bank.outside).await.unwrap();
    }
    assert!(acquire(&bank).await.is_some());
    assert!(!bank.resource.check().await.unwrap().marker);
}

/// Law 5.
#[tokio::test]
async fn a_lost_answer_says_neither_yes_nor_no() {
    let bank = open().await;
    let proxy = Proxy::for_postgres(server().port()).await;
    let unsure = pool(&proxy.url(&bank.url), 1);
    proxy.arm(Cut::Answer, "pactum_participant.lease");
    let acquired = Lease::acquire(&unsure, NAME, PATIENCE).await;
    assert!(matches!(acquired, Err(LeaseError::Unknown(_))), "{acquired:?}");
    assert!(acquire(&bank).await.is_none(), "it was taken nevertheless");
    expire(&bank).await;

    let lease = Lease::acquire(&unsure, NAME, PATIENCE).await.unwrap().unwrap();
    proxy.arm(Cut::Answer, "pactum_participant.lease");
    assert!(matches!(lease.renew().await, Err(LeaseError::Unknown(_))));
    lease.renew().await.unwrap();
}

#[tokio::test]
async fn a_lease_is_renewed_while_its_job_runs() {
    let bank = open().await;
    let lease = Lease::acquire(&bank.outside, NAME, RENEWED).await.unwrap().unwrap();
    let job = async {
        for _ in 0..2 {
            // Only a renewal can undo this.
            expire(&bank).await;
            let renewed = "pactum_participant.lease WHERE until > '-infinity'";
            until("the lease is renewed", async || bank.count(renewed).await > 0).await;
        }
        "done"
    };
    assert_eq!(lease.hold(job).await, Ok("done"));
    lease.release().await.unwrap();
}

#[tokio::test]
async fn a_job_is_stopped_when_its_lease_is_lost() {
    let bank = open().await;
    let lease = Lease::acquire(&bank.outside, NAME, RENEWED).await.unwrap().unwrap();
    let job = async {
        until("another holder takes over", async || {
            expire(&bank).await;
            acquire(&bank).await.map(drop)
        })
        .await;
        std::future::pending::<()>().await;
    };
    assert_eq!(lease.hold(job).await, Err(LeaseError::Lost));
}

#[tokio::test]
async fn a_job_is_stopped_when_its_lease_cannot_be_renewed() {
    let bank = open().await;
    let proxy = Proxy::for_postgres(server().port()).await;
    let silent = pool(&proxy.url(&bank.url), 1);
    let lease = Lease::acquire(&silent, NAME, Duration::from_secs(1)).await.unwrap().unwrap();
    proxy.fall_silent();
    let stopped = lease.hold(std::future::pending::<()>()).await;
    assert!(matches!(stopped, Err(LeaseError::Unknown(_))), "{stopped:?}");
}
