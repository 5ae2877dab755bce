//! Writes commits to the log that an ended coordinator has decided and not finished.

use pactum_bench::harness::place::{ask, connect};
use pactum_core::id::{BranchId, Gid, Incarnation, InstanceId};
use pactum_terminal::{Context as _, Failure};
use serde::Serialize;
use sqlx::Connection as _;
use uuid::Uuid;

const NO_ANSWER: &str = "the log does not answer";
const NOT_LEFT: &str = "cannot write the commits to the log";

/// The most rows in one INSERT, which limits the memory that the statement needs.
const BATCH: usize = 5000;

/// The column `details`: the transaction's name and a label, which an application chooses.
const DETAILS: &str = r#"{"name":"transfer","labels":{"order":"4711"}}"#;

/// Stores an incarnation as ended, with none of its commits marked as finished.
const END: &str = "\
WITH ended AS (INSERT INTO pactum.incarnations (id, address, ended_at) VALUES ($1, '', now()))
INSERT INTO pactum.progress (incarnation) VALUES ($1)";

const LEAVE: &str = "\
INSERT INTO pactum.decisions (gid, incarnation, number, decision, branches, details)
SELECT gid, $1, number, 'commit', branches, $5
FROM unnest($2::uuid[], $3::int8[], $4::text[]) AS c (gid, number, branches)";

/// A commit for the log.
#[derive(Clone, Debug)]
pub(super) struct Commit {
    pub(super) gid: Gid,
    pub(super) branches: String,
}

/// A branch with the evidence of its vote, in the form that the log stores.
#[derive(Serialize)]
pub(super) struct Voted<'a> {
    branch: String,
    resource: &'a str,
    instance: String,
    marker: bool,
    execution: &'a str,
    anchor: &'a str,
}

impl<'a> Voted<'a> {
    /// `instance` is the process that enlisted the branch. It no longer exists, as after a restart.
    pub(super) fn new(
        branch: u64,
        resource: &'a str,
        instance: InstanceId,
        execution: &'a str,
        anchor: &'a str,
    ) -> Self {
        let (branch, instance) = (BranchId::new(branch).to_string(), instance.to_string());
        Self { branch, resource, instance, marker: false, execution, anchor }
    }
}

/// The text of the column `branches`.
pub(super) fn branches_text(branches: &[Voted<'_>]) -> Result<String, Failure> {
    serde_json::to_string(branches).context("the commits cannot be written as JSON")
}

/// New gids, in ascending order.
pub(super) fn gids(count: u32) -> Vec<Gid> {
    (0..count).map(|_| Gid::from_uuid(Uuid::now_v7())).collect()
}

/// Writes these commits to the log at this URL, all or none, for an incarnation that has ended.
pub(super) async fn leave(url: &str, incarnation: Incarnation, commits: &[Commit]) -> Result<(), Failure> {
    let mut connection = connect(url).await?;
    let mut transaction = connection.begin().await.context(NOT_LEFT)?;
    let owner = *incarnation.as_uuid();
    sqlx::query(END).bind(owner).execute(&mut *transaction).await.context(NOT_LEFT)?;
    let mut number = 0_i64;
    for batch in commits.chunks(BATCH) {
        let numbers: Vec<i64> = (number + 1..).take(batch.len()).collect();
        number = numbers.last().copied().unwrap_or(number);
        sqlx::query(LEAVE)
            .bind(owner)
            .bind(batch.iter().map(|commit| *commit.gid.as_uuid()).collect::<Vec<_>>())
            .bind(numbers)
            .bind(batch.iter().map(|commit| commit.branches.as_str()).collect::<Vec<_>>())
            .bind(DETAILS)
            .execute(&mut *transaction)
            .await
            .context(NOT_LEFT)?;
    }
    transaction.commit().await.context(NOT_LEFT)?;
    // Make the rows look old: their pages are on disk, and the planner's statistics include them.
    sqlx::raw_sql("ANALYZE pactum.decisions; CHECKPOINT").execute(&mut connection).await.context(NOT_LEFT)?;
    connection.close().await.context(NOT_LEFT)
}

/// Whether the log lists none of the incarnation's commits as unfinished.
const NONE_LEFT: &str = "\
SELECT EXISTS (SELECT FROM pactum.incarnations WHERE id = $1 AND recovered_at IS NOT NULL)
   AND NOT EXISTS (SELECT FROM pactum.stragglers WHERE incarnation = $1)";

/// Waits until the log lists no commit of the incarnation as unfinished. End records are written lazily.
pub(super) async fn until_none_is_left(url: &str, incarnation: Incarnation) -> Result<(), Failure> {
    let mut connection = connect(url).await?;
    let until = tokio::time::Instant::now() + super::FINISH_WITHIN;
    loop {
        let query = sqlx::query_scalar(NONE_LEFT).bind(*incarnation.as_uuid());
        let none_left: bool = query.fetch_one(&mut connection).await.context(NO_ANSWER)?;
        if none_left {
            return connection.close().await.context(NO_ANSWER);
        }
        if tokio::time::Instant::now() >= until {
            return Err(Failure::failed("the log still lists commits as unfinished"));
        }
        tokio::time::sleep(super::LOOK_AGAIN_AFTER).await;
    }
}

/// The cluster name in the names of prepared branches.
pub(super) async fn cluster(url: &str) -> Result<pactum::Cluster, Failure> {
    let cluster: String = ask(url, "SELECT cluster FROM pactum.log_state").await?;
    pactum::Cluster::new(&cluster).context("the log's cluster name is invalid")
}
