//! A log that was restored from a dump, together with databases that were dumped on the same snapshot.
//!
//! Each commit is whole in these databases, and a dump has no prepared branches. So nothing is left to compare. The log has
//! still gone back in time: it is put in doubt and released, so that it calls no later transaction aborted.

use pactum_core::id::Cluster;
use pactum_guards::restore;
use sqlx::postgres::PgConnectOptions;
use uuid::Uuid;

use super::moving::{FORGET, LEAVE_TO_THE_ORIGINAL, Place, RENAME};
use crate::postgres::connections::answer::watch;
use crate::postgres::connections::session::{Commits, Session};
use crate::postgres::{PostgresLogOptions, sql};
use crate::{DecisionLogError, LogEventKind, copy};

/// `$1` resources. Takes their branches out of the unfinished commits that have others too, such as a payment. A restored
/// database could not prove that its branch has committed. Returns each commit that has a branch left, also when it is repeated.
const KEEP_OTHER_BRANCHES: &str = "\
WITH unfinished AS (
    SELECT gid FROM pactum.stragglers
    UNION
    SELECT d.gid FROM pactum.incarnations i JOIN pactum.progress p ON p.incarnation = i.id
    JOIN pactum.decisions d ON d.incarnation = i.id AND d.number > 0 AND d.number > p.finished_through
    WHERE i.recovered_at IS NULL
), others AS (
    SELECT gid, json_agg(b) FILTER (WHERE b ->> 'resource' <> ALL ($1)) AS branches
    FROM unfinished JOIN pactum.decisions d USING (gid), json_array_elements(d.branches::json) b
    GROUP BY gid
)
UPDATE pactum.decisions d SET branches = o.branches::text FROM others o
WHERE d.gid = o.gid AND o.branches IS NOT NULL RETURNING d.gid";

/// `$1` gids.
const LIST_AS_UNFINISHED: &str =
    "INSERT INTO pactum.stragglers SELECT gid, incarnation FROM pactum.decisions WHERE gid = ANY ($1)";

/// What a restored system is for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Restored {
    /// The original is gone. It keeps the cluster name, and finishes the branches outside of the dump.
    Replacement,
    /// The original goes on. It gets a cluster name of its own.
    Copy,
}

impl Session {
    /// Refuses a database that is being restored. Its log may lack rows, or the key that admits only one decision.
    pub(crate) async fn refuse_unfinished_restore(&mut self) -> Result<(), DecisionLogError> {
        if watch(self.limit, restore::is_unfinished(&mut self.connection)).await? {
            return Err(DecisionLogError::SchemaNotReady { problem: restore::UNFINISHED.to_owned() });
        }
        Ok(())
    }
}

/// Whether nobody has used or settled this log since its tables were created. Either would have stored their identity.
///
/// # Errors
/// The log cannot be read.
pub async fn is_unused_since_restore(log: &PgConnectOptions) -> Result<bool, DecisionLogError> {
    let mut session = Session::connect(log, Commits::Never, PostgresLogOptions::ANSWER_LIMIT).await?;
    let seen = session.observe().await?;
    let is_other_server = seen.stored.is_none_or(|stored| stored.system != seen.server.system);
    Ok(is_other_server || seen.stored_objects.is_some_and(|stored| stored != seen.objects))
}

/// Makes a restored log of `cluster` ready for coordinators, and returns its cluster name. `resources` are the databases that
/// were restored with it. Durable on return.
///
/// # Errors
/// All or nothing was done. If nothing was, coordinators find the log in doubt.
pub async fn settle_restored(
    log: &PgConnectOptions,
    cluster: &Cluster,
    resources: &[String],
    purpose: Restored,
) -> Result<Cluster, DecisionLogError> {
    let mut session = Session::connect(log, Commits::Forced, PostgresLogOptions::ANSWER_LIMIT).await?;
    session.begin_forced().await?;
    session.execute(sql::LOCK_HISTORY).await?;
    let seen = session.observe().await?;
    session.doubt(Some(&seen), 0, "it was restored from a dump").await?;
    if seen.place != Place::Unchecked {
        session.execute(FORGET).await?;
    }
    let reason = "its databases were restored to the same moment";
    let (name, reason, unfinished) = match purpose {
        Restored::Replacement => {
            let unfinished = session.values::<Uuid>(sqlx::query(KEEP_OTHER_BRANCHES).bind(resources)).await?;
            (cluster.clone(), reason.to_owned(), unfinished)
        }
        Restored::Copy => {
            let name = copy::new_cluster();
            (name.clone(), copy::forked(cluster, &name, reason), Vec::new())
        }
    };
    session.execute(LEAVE_TO_THE_ORIGINAL).await?;
    session.run(sqlx::query(LIST_AS_UNFINISHED).bind(unfinished)).await?;
    session.run(sqlx::query(RENAME).bind(name.as_str())).await?;
    session.note(LogEventKind::Released, None, &reason).await?;
    session.execute("COMMIT").await?;
    Ok(name)
}
