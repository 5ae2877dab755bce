//! The rows of one destination, as its relay reads and changes them.

use std::time::{Duration, Instant};

use sqlx::postgres::{PgConnectOptions, PgRow};
use sqlx::{Connection as _, PgConnection, Row as _};
use uuid::Uuid;

use crate::sink::Outgoing;
use crate::statement::{in_time, run};

/// The most rows, and about the most bytes of bodies, that are read at once. They bound a relay's memory.
const ROWS_MAX: u16 = 1000;
const BYTES_MAX: u32 = 8 << 20;

/// The table is usually empty, so its statistics are wrong just when it is large. These settings leave the planner only the
/// plans whose cost does not grow with the backlog. A lost delete causes no more than a repetition. A relay that stands still
/// must not keep rows locked for its successor.
const BEGIN: &str = "BEGIN ISOLATION LEVEL READ COMMITTED; \
     SET LOCAL enable_seqscan = off; SET LOCAL enable_bitmapscan = off; SET LOCAL enable_sort = off; \
     SET LOCAL enable_hashjoin = off; SET LOCAL enable_mergejoin = off; SET LOCAL enable_material = off; SET LOCAL jit = off; \
     SET LOCAL plan_cache_mode = force_generic_plan; SET LOCAL max_parallel_workers_per_gather = 0; \
     SET LOCAL synchronous_commit = off; SET LOCAL idle_in_transaction_session_timeout = '5s'; \
     SET LOCAL statement_timeout = '25s'";

/// `$1` destination, `$2` rows, `$3` bytes, `$4` keys to leave out, `$5` sorted positions to leave out.
macro_rules! read {
    ($order:literal, $condition:literal) => {
        concat!(
            "SELECT position, id, branch, topic, key, headers::text, body, attempts, \
                    date_part('epoch', now() - created_at) \
               FROM (SELECT *, sum(octet_length(body)) OVER (ORDER BY ",
            $order,
            " ROWS UNBOUNDED PRECEDING) AS bytes FROM pactum_participant.outbox o \
              WHERE destination = $1 AND (key = ANY ($4)) IS NOT TRUE \
                AND ($5::bigint[])[width_bucket(position, $5::bigint[])] IS DISTINCT FROM position AND ",
            $condition,
            " ORDER BY ",
            $order,
            " LIMIT $2) due WHERE bytes - octet_length(body) < $3"
        )
    };
}

/// Usually no message is held. The first sub-select runs once, and then saves a look-up for each row.
const READ_NEW: &str = read!(
    "position",
    "retry_at IS NULL AND ((SELECT retry_at FROM pactum_participant.outbox \
                             WHERE destination = $1 AND retry_at IS NOT NULL ORDER BY retry_at LIMIT 1) IS NULL \
         OR NOT EXISTS (SELECT FROM pactum_participant.outbox held \
                         WHERE held.destination || ':' || held.key = o.destination || ':' || o.key \
                           AND num_nulls(held.retry_at) = 0 AND held.position + 0 < o.position))"
);

/// A message is held only while it is the first of its key, so these need no order among each other.
const READ_HELD: &str = read!("retry_at", "retry_at <= now()");

/// `$2` is sorted, so `width_bucket` finds a row's place in the arrays. The id is compared since positions come again after
/// a failover.
macro_rules! these {
    () => {
        " WHERE destination = $1 AND position = ANY ($2) AND id = ($3::uuid[])[width_bucket(position, $2::bigint[])]"
    };
}

const DELETE: &str = concat!("DELETE FROM pactum_participant.outbox", these!());

const HOLD: &str = concat!(
    "UPDATE pactum_participant.outbox SET error = left(($4::text[])[width_bucket(position, $2::bigint[])], 512), \
     retry_at = coalesce(now() + interval '1 s' * ($5::float8[])[width_bucket(position, $2::bigint[])], 'infinity'), \
     attempts = attempts + ($6::bool[])[width_bucket(position, $2::bigint[])]::int",
    these!()
);

/// The result of one read.
pub(crate) struct Read {
    pub(crate) due: Vec<Due>,
    /// There may be more.
    pub(crate) is_full: bool,
    pub(crate) took: Duration,
}

/// A message that may be sent now, unless its transaction is unfinished.
pub(crate) struct Due {
    pub(crate) row: RowId,
    /// The name of the branch that published it.
    pub(crate) branch: Option<String>,
    pub(crate) attempts: u32,
    pub(crate) age: Duration,
    pub(crate) message: Outgoing,
}

/// The messages are sent in two lanes, so that those which fail again and again take no time from the others.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Lane {
    /// Those that were never held back, and whose key is not held.
    New,
    /// Those that were held back and are due, longest due first.
    Held,
}

/// A row's position and id.
pub(crate) type RowId = (i64, Uuid);

/// Why a message holds its key.
pub(crate) struct Hold {
    pub(crate) row: RowId,
    pub(crate) why: String,
    /// `None`: until an operator acts.
    pub(crate) pause: Option<Duration>,
    pub(crate) was_sent: bool,
}

pub(crate) struct Queue {
    connection: PgConnection,
    destination: String,
}

impl Queue {
    pub(crate) async fn open(options: &PgConnectOptions, destination: &str) -> sqlx::Result<Self> {
        let connection = in_time(PgConnection::connect_with(options)).await?;
        Ok(Self { connection, destination: destination.to_owned() })
    }

    /// The first messages of a lane, without those of these keys and at these sorted positions.
    pub(crate) async fn read(
        &mut self,
        lane: Lane,
        keys: &[String],
        positions: &[i64],
    ) -> sqlx::Result<Read> {
        let (began, sql) = (Instant::now(), if lane == Lane::New { READ_NEW } else { READ_HELD });
        let query =
            sqlx::query(sql).bind(&self.destination).bind(i64::from(ROWS_MAX)).bind(i64::from(BYTES_MAX));
        let query = query.bind(keys).bind(positions);
        let rows = run(&mut self.connection, BEGIN, query).await?;
        let mut all = rows.iter().map(due).collect::<sqlx::Result<Vec<_>>>()?;
        if lane == Lane::New {
            all.sort_by_key(|due| due.row);
        }
        let bytes: usize = all.iter().map(|due| due.message.body.len()).sum();
        let is_full = all.len() == usize::from(ROWS_MAX) || bytes >= BYTES_MAX as usize;
        Ok(Read { due: all, is_full, took: began.elapsed() })
    }

    pub(crate) async fn delete(&mut self, mut rows: Vec<RowId>) -> sqlx::Result<()> {
        if rows.is_empty() {
            return Ok(());
        }
        rows.sort_unstable();
        let (positions, ids): (Vec<_>, Vec<_>) = rows.into_iter().unzip();
        let query = sqlx::query(DELETE).bind(&self.destination).bind(positions).bind(ids);
        run(&mut self.connection, BEGIN, query).await.map(drop)
    }

    pub(crate) async fn hold(&mut self, mut holds: Vec<Hold>) -> sqlx::Result<()> {
        if holds.is_empty() {
            return Ok(());
        }
        holds.sort_unstable_by_key(|hold| hold.row);
        let column = |hold: Hold| {
            let (why, pause) = (hold.why.replace('\0', ""), hold.pause.map(|pause| pause.as_secs_f64()));
            (hold.row.0, hold.row.1, why, pause, hold.was_sent)
        };
        let (positions, ids, whys, pauses, sent): (Vec<_>, Vec<_>, Vec<_>, Vec<_>, Vec<_>) =
            holds.into_iter().map(column).collect();
        let query = sqlx::query(HOLD).bind(&self.destination).bind(positions).bind(ids);
        run(&mut self.connection, BEGIN, query.bind(whys).bind(pauses).bind(sent)).await.map(drop)
    }
}

fn due(row: &PgRow) -> sqlx::Result<Due> {
    let headers = row.try_get::<Option<&str>, _>(5)?.map(serde_json::from_str).transpose();
    let message = Outgoing {
        id: row.try_get(1)?,
        topic: row.try_get(3)?,
        key: row.try_get(4)?,
        headers: headers.map_err(|error| sqlx::Error::Decode(error.into()))?.unwrap_or_default(),
        body: row.try_get::<Vec<u8>, _>(6)?.into(),
    };
    Ok(Due {
        row: (row.try_get(0)?, message.id),
        branch: row.try_get(2)?,
        attempts: row.try_get::<i32, _>(7)?.unsigned_abs(),
        age: Duration::try_from_secs_f64(row.try_get(8)?).unwrap_or_default(),
        message,
    })
}
