//! The rows of one destination, as its relay reads and changes them.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use futures::future::try_join;
use sqlx::Row as _;
use sqlx::postgres::{PgConnectOptions, PgRow};

use crate::encoding::{self, REJECT_UNREADABLE, unreadable};
use crate::link::Link;
use crate::progress::{Progress, why_unfinished};
use crate::rejected::{LINE_MAX, ROUND_MAX, Round};
use crate::scheduler::rows::{BYTES_MAX, Due, Exchange, Hold, Obstacle, ROWS, Read, RowId, Rows, Source};
use crate::sink::Outgoing;
use crate::statement::Statement;

/// How many messages of other topics a read looks at, if it leaves topics out. Many of them may wait behind those in their keys. So
/// after a read that was not full, the next looks farther.
const NEAR: i64 = 2 * ROWS as i64;
const FAR: i64 = 100_000;

/// The longest reason that is stored, in characters.
const REASON_MAX: usize = 512;

/// From so many deletes on, a second connection saves more time than its transaction costs.
const DELETES_APART_MIN: usize = 500;

/// It is closed after this time without work, long before a firewall would forget it.
const SECOND_LINK_IDLE: Duration = Duration::from_secs(10);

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
    link: Link,
    /// Deletes while the other reads. It is open only during a backlog.
    second_link: Option<Link>,
    backlog_seen: Instant,
    lacks_second_link: bool,
    destination: String,
    /// Whether the database has refused a text for its encoding.
    needs_ascii: bool,
    sight: i64,
    round: Round,
    /// Whether the latest read of held messages takes the rejected ones instead.
    begins_round: bool,
    /// The positions for the next rounds, as long as each round delivers. This spares them a sort of all rejected rows.
    line: VecDeque<i64>,
}

impl Queue {
    pub(crate) async fn open(options: &PgConnectOptions, destination: &str) -> sqlx::Result<Self> {
        Ok(Self {
            link: Link::open(options).await?,
            second_link: None,
            backlog_seen: Instant::now(),
            lacks_second_link: false,
            destination: destination.to_owned(),
            needs_ascii: false,
            sight: NEAR,
            round: Round::begin(&[]),
            begins_round: false,
            line: VecDeque::new(),
        })
    }

    /// Without `progress`, no message waits for the other branches of its transaction.
    pub(crate) async fn exchange(
        &mut self,
        mut exchange: Exchange,
        progress: Option<&dyn Progress>,
    ) -> sqlx::Result<Option<Rows>> {
        exchange.deletes.sort_unstable();
        self.round.note(&exchange.deletes);
        if let Some(read) = &mut exchange.read
            && exchange.deletes.len() >= DELETES_APART_MIN
            && let Some(second_link) = self.take_second_link().await
        {
            // The read may still see these rows. If only one of the two transactions commits, messages are repeated at worst.
            let deletes = std::mem::take(&mut exchange.deletes);
            read.skip(&deletes);
            let destination = self.destination.clone();
            let deleting = second_link.run(|| Vec::from_iter(delete(&destination, &deletes)));
            let (_, rows) = try_join(deleting, self.write_and_read(exchange, progress)).await?;
            self.second_link = Some(second_link);
            self.backlog_seen = Instant::now();
            return Ok(rows);
        }
        if self.backlog_seen.elapsed() > SECOND_LINK_IDLE {
            self.second_link = None;
        }
        self.write_and_read(exchange, progress).await
    }

    /// A role may be limited to the two connections that a relay needs. It is then not asked again.
    async fn take_second_link(&mut self) -> Option<Link> {
        if self.second_link.is_some() || self.lacks_second_link {
            return self.second_link.take();
        }
        let opened = Link::open(self.link.options()).await;
        self.lacks_second_link = opened.is_err();
        opened
            .inspect_err(|error| tracing::info!(%error, "the relay reads and deletes on one connection"))
            .ok()
    }

    /// In one transaction.
    async fn write_and_read(
        &mut self,
        mut exchange: Exchange,
        progress: Option<&dyn Progress>,
    ) -> sqlx::Result<Option<Rows>> {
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
        let found = match self.link.run(|| self.statements(&exchange)).await {
            Err(error) if encoding::is_cause_of(&error) => {
                self.needs_ascii = true;
                let reject = || std::iter::once(sqlx::query(REJECT_UNREADABLE));
                self.link.run(|| reject().chain(self.statements(&exchange)).collect()).await?
            }
            found => found?,
        };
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
        let statement = || {
            sqlx::query(LINE_UP)
                .bind(&self.destination)
                .bind(LINE_MAX)
                .bind(0_i64)
                .bind(&keys)
                .bind(&positions)
        };
        let rows = self.link.run(|| vec![statement()]).await?;
        for row in rows {
            self.line.extend(row.try_get::<Vec<i64>, _>(0)?);
        }
        Ok(())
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
                Source::New if topics.is_empty() => read(READ_NEW),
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
