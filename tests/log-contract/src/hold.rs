//! The claim about holds.

use std::pin::pin;
use std::time::Duration;

use pactum_core::id::TransactionId;
use pactum_core::outcome::ProposalResult;
use pactum_core::snapshot::Standing::{Committed, NotCommitted};

use super::{Log, commit, gid, started};

/// On a slow machine a hold may lapse. Its release must then fail.
///
/// # Panics
/// If the claim does not hold.
pub async fn a_hold_makes_commits_wait_and_lets_heartbeats_pass(log: Log) {
    let (own, mut writer) = started(&log).await;
    assert_eq!(writer.write(own, &[commit(own, gid(1), 1)]).await, [ProposalResult::Won]);
    for number in 2..20 {
        let Ok(mut hold) = log.hold().await else { continue };
        let ids = [1, number].map(|number| TransactionId { incarnation: own, gid: gid(number) });
        let proposal = [commit(own, gid(number), number)];
        let mut writing = pin!(writer.write(own, &proposal));
        let has_passed = tokio::time::timeout(Duration::from_millis(100), &mut writing).await.is_ok();
        assert!(log.heartbeat(own).await.expect("the heartbeat is counted").live);
        let standings = hold.standings(&ids).await.expect("the log is read");
        let has_lasted = hold.release().await.is_ok();
        if !has_passed {
            assert_eq!(writing.await, [ProposalResult::Won]);
        }
        if has_lasted {
            assert!(!has_passed, "a commit has passed the hold");
            return assert_eq!(standings, [Committed, NotCommitted]);
        }
    }
    panic!("no hold has lasted");
}
