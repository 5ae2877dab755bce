//! The rows of one destination, as its relay reads and changes them.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use pactum_guards::no_time_limits;
use pactum_guards::session::{self, Pooler};
use sqlx::postgres::{PgConnectOptions, PgRow};
use sqlx::{PgConnection, Row as _, ValueRef as _};

use crate::encoding::{self, REJECT_UNREADABLE, unreadable};
use crate::progress::{Progress, why_unfinished};
use crate::rejected::{LINE_MAX, ROUND_MAX, Round};
use crate::scheduler::rows::{BYTES_MAX, Due, Exchange, Hold, Obstacle, ROWS, Read, RowId, Rows, Source};
use crate::sink::Outgoing;
use crate::statement::{Statement, in_time, run};

/// How many messages of other topics a read looks at, if it leaves topics out. Many of them may wait behind those in their keys. So
/// after a read that was not full, the next looks farther.
const NEAR: i64 = 2 * ROWS as i64;
const FAR: i64 = 100_000;

/// A read of such bodies cannot have too many bytes.
const SMALL_MAX: u32 = BYTES_MAX / ROWS as u32;

/// The longest reason that is stored, in characters.
const REASON_MAX: usize = 512;

/// The table is usually empty, so its statistics are wrong just when it is large. These settings leave the planner only the
/// plans whose cost does not grow with the backlog. A lost delete causes no more than a repetition. A relay that stands still
/// must not keep rows locked for its successor.
const BEGIN: &str = concat!(
    "BEGIN ISOLATION LEVEL READ COMMITTED; ",
    no_time_limits!(is_local = true),
    "; SET LOCAL enable_seqscan = off; SET LOCAL enable_bitmapscan = off; SET LOCAL enable_sort = off; \
     SET LOCAL enable_hashjoin = off; SET LOCAL enable_mergejoin = off; SET LOCAL enable_material = off; SET LOCAL jit = off; \
     SET LOCAL plan_cache_mode = force_generic_plan; SET LOCAL max_parallel_workers_per_gather = 0; \
     SET LOCAL synchronous_commit = off; SET LOCAL idle_in_transaction_session_timeout = '5s'; \
     SET LOCAL statement_timeout = '25s'"
);

/// `$1` destination, `$2` rows, `$3` bytes.
macro_rules! read {
    ($order:literal, $($condition:expr),+) => {
        concat!(
            "SELECT position, id, branch, topic, key, headers::text, body, attempts, \
                    date_part('epoch', now() - created_at) \
               FROM (SELECT *, sum(octet_length(body)) OVER (ORDER BY ",
            $order,
            " ROWS UNBOUNDED PRECEDING) AS bytes FROM pactum_participant.outbox o WHERE destination = $1 AND ",
            $($condition,)+
            " ORDER BY ",
            $order,
            " LIMIT $2) due WHERE bytes - octet_length(body) < $3"
        )
    };
}

/// `$4` keys and `$5` sorted positions to leave out. The server makes a hash table of a sub-select.
macro_rules! is_asked {
    () => {
        "($5::bigint[])[width_bucket(position, $5::bigint[])] IS DISTINCT FROM position \
         AND (key IN (SELECT unnest($4::text[]))) IS NOT TRUE"
    };
}

/// `$6` topics to leave out.
macro_rules! is_left_out {
    () => {
        "(topic IN (SELECT unnest($6::text[])))"
    };
}

/// Usually no message is held. The first sub-select runs once, and then saves a look-up for each row.
macro_rules! and_is_new {
    () => {
        " AND retry_at IS NULL AND ((SELECT retry_at FROM pactum_participant.outbox \
                                      WHERE destination = $1 AND retry_at IS NOT NULL ORDER BY retry_at LIMIT 1) IS NULL \
           OR NOT EXISTS (SELECT FROM pactum_participant.outbox held \
                           WHERE held.destination || ':' || held.key = o.destination || ':' || o.key \
                             AND num_nulls(held.retry_at) = 0 AND held.position + 0 < o.position))"
    };
}

const READ_NEW: &str = read!("position", is_asked!(), and_is_new!());

/// The same without the sum of the bytes, which is a third of a read's cost. A body above `$6` bytes comes as NULL instead.
const READ_SMALL: &str = concat!(
    "SELECT position, id, branch, topic, key, headers::text, CASE WHEN octet_length(body) <= $6 THEN body END, attempts, \
            date_part('epoch', now() - created_at) FROM pactum_participant.outbox o WHERE destination = $1 AND ",
    is_asked!(),
    and_is_new!(),
    " ORDER BY position LIMIT $2"
);

/// `$7` how many messages of other topics to look at. One that is left out hides the later ones of its key.
const READ_OTHER_TOPICS: &str = read!(
    "position",
    "position = ANY (ARRAY(WITH wanted AS MATERIALIZED (\
         SELECT position, key FROM pactum_participant.outbox o WHERE destination = $1 AND NOT ",
    is_left_out!(),
    " AND ",
    is_asked!(),
    and_is_new!(),
    " ORDER BY position LIMIT $7) \
      SELECT position FROM (\
          SELECT position, bool_and(is_wanted) OVER (PARTITION BY key COLLATE \"C\" ORDER BY position) AS is_free \
            FROM (SELECT position, key, true AS is_wanted FROM wanted UNION ALL \
                  SELECT position, key, false FROM pactum_participant.outbox \
                   WHERE destination = $1 AND position < (SELECT max(position) FROM wanted) AND key IS NOT NULL AND ",
    is_left_out!(),
    " IS TRUE AND ",
    is_asked!(),
    ") seen) judged WHERE is_free ORDER BY position LIMIT $2))"
);

/// A message is held only while it is the first of its key, so these need no order among each other.
const READ_HELD: &str = read!("retry_at", "retry_at <= now() AND NOT ", is_left_out!(), " AND ", is_asked!());

/// Each try updates its row, so the oldest `xmin` is that of the message which has waited longest. Its age turns negative after
/// two billion transactions. The innermost order makes the planner use the index of held messages.
macro_rules! longest_rejected {
    () => {
        concat!(
            "ARRAY(SELECT position FROM (\
                 SELECT position, abs(age(xmin)::bigint) AS waited FROM pactum_participant.outbox \
                  WHERE destination = $1 AND retry_at >= 'infinity' AND error <> ",
            unreadable!(),
            " AND ",
            is_asked!(),
            " ORDER BY retry_at) rejected ORDER BY waited DESC LIMIT $2)"
        )
    };
}

const READ_REJECTED: &str =
    read!("abs(age(xmin)::bigint) DESC", "position = ANY (", longest_rejected!(), ")");

/// It has the parameters of a read, and does not use `$3`.
const LINE_UP: &str = concat!("SELECT ", longest_rejected!());

/// `$6` positions. `coalesce` keeps the planner from the index of held messages.
const READ_LINED_UP: &str = read!(
    "position",
    "position = ANY ($6::bigint[]) AND coalesce(retry_at = 'infinity', false) AND error <> ",
    unreadable!(),
    " AND ",
    is_asked!()
);

/// `$2` is sorted, so `width_bucket` finds a row's place in the arrays. The id is compared since positions come again after
/// a failover.
macro_rules! these {
    () => {
        " WHERE destination = $1 AND position = ANY ($2) AND id = ($3::uuid[])[width_bucket(position, $2::bigint[])]"
    };
}

const DELETE: &str = concat!("DELETE FROM pactum_participant.outbox", these!());

/// The same with one scan of the index, in place of a look-up for each row: 1.0 µs a row instead of 1.8.
const DELETE_IN_RANGE: &str = "DELETE FROM pactum_participant.outbox \
     WHERE destination = $1 AND position BETWEEN ($2::bigint[])[1] AND ($2::bigint[])[cardinality($2::bigint[])] \
       AND position = ($2::bigint[])[width_bucket(position, $2::bigint[])] \
       AND id = ($3::uuid[])[width_bucket(position, $2::bigint[])]";

/// A look-up costs about as much as passing so many rows.
const RANGE_PER_ROW_MAX: u64 = 4;

const HOLD: &str = concat!(
    "UPDATE pactum_participant.outbox SET error = ($4::text[])[width_bucket(position, $2::bigint[])], \
     retry_at = coalesce(now() + interval '1 s' * ($5::float8[])[width_bucket(position, $2::bigint[])], 'infinity'), \
     attempts = attempts + ($6::int[])[width_bucket(position, $2::bigint[])]",
    these!()
);

pub(crate) struct Queue {
    connection: PgConnection,
    options: PgConnectOptions,
    destination: String,
    /// Whether the database has refused a text for its encoding.
    needs_ascii: bool,
    /// Whether the latest new messages had a body above [`SMALL_MAX`].
    has_large: bool,
    sight: i64,
    round: Round,
    /// Whether the latest read of held messages takes the rejected ones instead.
    begins_round: bool,
    /// The positions for the next rounds, as long as each round delivers. This spares them a sort of all rejected rows.
    line: VecDeque<i64>,
}

impl Queue {
    pub(crate) async fn open(options: &PgConnectOptions, destination: &str) -> sqlx::Result<Self> {
        let connection = connect(options).await?;
        Ok(Self {
            connection,
            options: options.clone(),
            destination: destination.to_owned(),
            needs_ascii: false,
            has_large: false,
            sight: NEAR,
            round: Round::begin(&[]),
            begins_round: false,
            line: VecDeque::new(),
        })
    }

    /// In one transaction. Without `progress`, no message waits for the other branches of its transaction.
    pub(crate) async fn exchange(
        &mut self,
        mut exchange: Exchange,
        progress: Option<&dyn Progress>,
    ) -> sqlx::Result<Option<Rows>> {
        exchange.deletes.sort_unstable();
        if let Some(read) = &mut exchange.read {
            read.positions.sort_unstable();
        }

        self.round.note(&exchange.deletes);
        if let Some(read) = exchange.read.as_mut().filter(|read| read.source == Source::Held) {
            // Never twice in a row, or the other held messages would wait for all rounds after a repair.
            self.begins_round = !self.begins_round && self.round.is_over();
            if self.begins_round {
                read.rows_max = ROUND_MAX;
                if !self.round.has_delivered() {
                    self.line = VecDeque::new();
                }
            }
        }
        let began = Instant::now();
        let mut found = self.run_in_any_encoding(&exchange).await?;
        if found.iter().any(|row| row.try_get_raw(6).is_ok_and(|body| body.is_null())) {
            // Only the read is repeated, now with the large bodies.
            self.has_large = true;
            exchange = Exchange { read: exchange.read, ..Exchange::default() };
            found = self.run_in_any_encoding(&exchange).await?;
        }
        let took = began.elapsed();
        let Some(Read { source, rows_max, mut positions, keys, .. }) = exchange.read else { return Ok(None) };
        let mut due = Vec::with_capacity(found.len());
        for row in &found {
            due.push(decode(row)?);
        }
        if let Some(progress) = progress {
            let branches = found.iter().map(|row| row.try_get(2)).collect::<sqlx::Result<Vec<_>>>()?;
            for (due, why) in due.iter_mut().zip(why_unfinished(progress, &branches).await) {
                due.obstacle = due.obstacle.take().or(why.map(|why| Obstacle { why, is_final: false }));
            }
        }
        let bytes: usize = due.iter().map(|due| due.message.body.len()).sum();
        let is_full = due.len() == usize::from(rows_max) || bytes >= BYTES_MAX as usize;
        if source == Source::New {
            due.sort_unstable_by_key(|due| due.row);
            if !due.is_empty() {
                self.has_large = due.iter().any(|due| due.message.body.len() > SMALL_MAX as usize);
            }
            self.sight = if is_full { NEAR } else { FAR };
        } else if self.begins_round {
            // Large messages may have filled the read before it had all. The others of these come in the next line.
            self.line.drain(..self.line.len().min(ROUND_MAX.into()));
            if self.line.is_empty() && is_full && self.round.has_delivered() {
                positions.extend(due.iter().map(|due| due.row.0));
                self.line_up(keys, positions).await?;
            }
            self.round = Round::begin(&due);
        }
        Ok(Some(Rows { source, due, is_full, took }))
    }

    /// Lines up the rejected messages, except those with these keys or positions.
    async fn line_up(&mut self, keys: Vec<String>, mut positions: Vec<i64>) -> sqlx::Result<()> {
        positions.sort_unstable();
        let statement = sqlx::query(LINE_UP)
            .bind(&self.destination)
            .bind(LINE_MAX)
            .bind(0_i64)
            .bind(keys)
            .bind(positions);
        for row in run(&mut self.connection, BEGIN, vec![statement]).await? {
            self.line.extend(row.try_get::<Vec<i64>, _>(0)?);
        }
        Ok(())
    }

    async fn run_in_any_encoding(&mut self, exchange: &Exchange) -> sqlx::Result<Vec<PgRow>> {
        match self.run(exchange).await {
            Err(error) if encoding::is_cause_of(&error) => {
                self.needs_ascii = true;
                let statements =
                    [sqlx::query(REJECT_UNREADABLE)].into_iter().chain(self.statements(exchange));
                run(&mut self.connection, BEGIN, statements.collect()).await
            }
            found => found,
        }
    }

    /// No transaction can lift `idle_session_timeout`. If the exchange failed for it, a slow receiver would get the same
    /// messages again and again.
    async fn run(&mut self, exchange: &Exchange) -> sqlx::Result<Vec<PgRow>> {
        let statements = self.statements(exchange);
        match run(&mut self.connection, BEGIN, statements).await {
            Err(error) if was_closed_while_idle(&error) => {
                self.connection = connect(&self.options).await?;
                let statements = self.statements(exchange);
                run(&mut self.connection, BEGIN, statements).await
            }
            found => found,
        }
    }

    fn statements(&self, Exchange { deletes, holds, read }: &Exchange) -> Vec<Statement<'static>> {
        let query = |sql: &'static str| sqlx::query(sql).bind(&self.destination);
        let mut all = Vec::from_iter(delete(&self.destination, deletes));
        if !holds.is_empty() {
            let columns = |hold: &Hold| {
                let why: String =
                    hold.why.chars().filter(|letter| *letter != '\0').take(REASON_MAX).collect();
                let why = if self.needs_ascii { encoding::ascii(&why) } else { why };
                (hold.row.0, hold.row.1, why, hold.pause.map(|pause| pause.as_secs_f64()), hold.attempts)
            };
            let (positions, ids, whys, pauses, attempts): (Vec<_>, Vec<_>, Vec<_>, Vec<_>, Vec<_>) =
                holds.values().map(columns).collect();
            all.push(query(HOLD).bind(positions).bind(ids).bind(whys).bind(pauses).bind(attempts));
        }
        if let Some(Read { source, rows_max, positions, keys, topics }) = read {
            let read = |sql| {
                query(sql).bind(i64::from(*rows_max)).bind(i64::from(BYTES_MAX)).bind(keys).bind(positions)
            };
            all.push(match source {
                Source::New if topics.is_empty() && self.has_large => read(READ_NEW),
                Source::New if topics.is_empty() => read(READ_SMALL).bind(i64::from(SMALL_MAX)),
                Source::New => read(READ_OTHER_TOPICS).bind(topics).bind(self.sight),
                Source::Held if self.begins_round && self.line.is_empty() => read(READ_REJECTED),
                Source::Held if self.begins_round => read(READ_LINED_UP)
                    .bind(self.line.iter().copied().take(ROUND_MAX.into()).collect::<Vec<_>>()),
                Source::Held => read(READ_HELD).bind(topics),
            });
        }
        all
    }
}

async fn connect(options: &PgConnectOptions) -> sqlx::Result<PgConnection> {
    in_time(session::open(options, Pooler::Tolerated)).await
}

/// On a Unix socket the request fails before the server's reason is read.
fn was_closed_while_idle(error: &sqlx::Error) -> bool {
    matches!(error, sqlx::Error::Io(error) if error.kind() == std::io::ErrorKind::BrokenPipe)
        || error.as_database_error().is_some_and(|error| error.code().as_deref() == Some("57P05"))
}

/// `rows` must be sorted.
fn delete(destination: &str, rows: &[RowId]) -> Option<Statement<'static>> {
    let span = rows.last()?.0.abs_diff(rows.first()?.0);
    let sql = if span / RANGE_PER_ROW_MAX < rows.len() as u64 { DELETE_IN_RANGE } else { DELETE };
    let (positions, ids): (Vec<_>, Vec<_>) = rows.iter().copied().unzip();
    Some(sqlx::query(sql).bind(destination).bind(positions).bind(ids))
}

fn decode(row: &PgRow) -> sqlx::Result<Due> {
    // Only a row that was not written by `publish` can have other headers than strings.
    let headers = row.try_get::<Option<&str>, _>(5)?.map(serde_json::from_str).transpose();
    let obstacle = headers
        .as_ref()
        .err()
        .map(|error| Obstacle { why: format!("its headers cannot be read: {error}"), is_final: true });
    let message = Outgoing {
        id: row.try_get(1)?,
        topic: row.try_get(3)?,
        key: row.try_get(4)?,
        headers: headers.ok().flatten().unwrap_or_default(),
        body: row.try_get::<Vec<u8>, _>(6)?.into(),
    };
    Ok(Due {
        row: (row.try_get(0)?, message.id),
        attempts: row.try_get::<i32, _>(7)?.unsigned_abs(),
        age: Duration::try_from_secs_f64(row.try_get(8)?).unwrap_or_default(),
        message,
        obstacle,
    })
}
