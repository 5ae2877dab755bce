//! The log of a backup after `pactum backup restore`. `tests/runbooks` runs the command.

use pactum_coordinator::decision_log::postgres::{Restored, settle_restored};
use pactum_core::proof::History;
use pactum_log_contract::{commit, gid};

use super::fixture::Fixture;

#[tokio::test]
async fn only_a_replacement_finishes_the_branches_that_are_not_in_the_dump() {
    for (purpose, dumped, finishes) in
        [(Restored::Replacement, 1, true), (Restored::Replacement, 2, false), (Restored::Copy, 1, false)]
    {
        let fixture = Fixture::new().await;
        let (log, resources) = (fixture.log(), ["bank-1", "bank-2"].map(String::from));
        let own = log.start_incarnation("").await.unwrap();
        let proposal = commit(own, gid(1), 1);
        log.open_writer().await.unwrap().write(own, std::slice::from_ref(&proposal)).await;
        // An interrupted command is repeated.
        for _ in 0..2 {
            let url = fixture.url.parse().unwrap();
            let name = settle_restored(&url, log.cluster(), &resources[..dumped], purpose).await.unwrap();
            assert_eq!(name == *log.cluster(), purpose == Restored::Replacement);
        }

        let log = pactum_coordinator::open_log(&fixture.url).await.unwrap();
        let unfinished = log.unfinished_commits(own, None, 10).await.unwrap();
        let branches: Vec<_> = unfinished.iter().flat_map(|it| it.record.branches.iter()).collect();
        assert_eq!(branches, Vec::from_iter(finishes.then(|| &proposal.record.branches[1])));
        assert_eq!(log.unrecovered_incarnations().await.unwrap().contains(&own), finishes);
        assert_eq!(log.histories(&[own]).await.unwrap()[&own], History::Released);
    }
}
