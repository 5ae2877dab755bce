//! The statements off the critical path, with explanations where needed.
//!
//! A commit is *unfinished* if it is listed as a straggler, or if its number is above its incarnation's finish mark and
//! the incarnation is not marked as recovered.

/// The log's clock, in milliseconds.
macro_rules! millis {
    () => {
        "(extract(epoch FROM clock_timestamp()) * 1000)::int8"
    };
}

/// `$1` incarnation, `$2` address. Creates the rows for the fence and the progress together.
pub(super) const START: &str = concat!(
    "WITH fence AS (INSERT INTO pactum.incarnations (id, address) VALUES ($1, $2) RETURNING id)
INSERT INTO pactum.progress (incarnation, beats) SELECT id, ",
    millis!(),
    " FROM fence"
);

/// Columns about replication. A role without the right to see standbys gets NULL for their state.
macro_rules! replication_columns {
    () => {
        "current_setting('synchronous_standby_names') AS standby_names,
       (SELECT count(*) FROM pg_stat_replication r
        WHERE r.sync_state IN ('sync', 'quorum') AND r.state = 'streaming') AS standbys_confirmed,
       (SELECT count(*) FROM pg_stat_replication r WHERE r.state IS NULL) AS standbys_hidden"
    };
}

/// The object ids of the database and of the log's tables.
macro_rules! objects {
    () => {
        "concat_ws('/', (SELECT d.oid FROM pg_database d WHERE d.datname = current_database()),
                 'pactum.log_state'::regclass::oid, 'pactum.incarnations'::regclass::oid,
                 'pactum.decisions'::regclass::oid)"
    };
}

/// `$1` incarnation, `$2` the session's mark. An incarnation without a row is in doubt if `absent_doubted` is set.
macro_rules! view {
    ($heartbeat:literal) => {
        concat!(
            "SELECT ", $heartbeat, " AS heartbeat, coalesce(current_setting('pactum.session', true) = $2, false) AS own_session,
       s.floor, s.switches, s.objects = ",
            objects!(),
            " AS own_objects,
       i.id, i.address, coalesce(p.beats, 0) AS beats,
       (SELECT count(*) FROM pactum.incarnations d WHERE d.doubted) AS doubted,
       coalesce((SELECT o.doubted FROM pactum.incarnations o WHERE o.id = $1), s.absent_doubted) AS own_doubted,
       (pg_current_wal_flush_lsn() - '0/0'::pg_lsn)::int8 AS position, ", millis!(), " AS clock_millis,
       ",
            pactum_guards::place!(),
            " AS place, ",
            replication_columns!(),
            "
FROM pactum.log_state s
LEFT JOIN pactum.incarnations i ON i.ended_at IS NULL
LEFT JOIN pactum.progress p ON p.incarnation = i.id"
        )
    };
}

/// As [`VIEW`], and stores a [heartbeat](crate::heartbeats). The column `beats` still has the one before. It waits for the disk,
/// but for no standby: a failover is noticed by its timeline, and a missing standby must not make coordinators look dead.
pub(super) const HEARTBEAT: &str = concat!(
    "WITH beat AS (UPDATE pactum.progress SET beats = greatest(beats + 1, ",
    millis!(),
    ") WHERE incarnation = $1
              RETURNING beats, set_config('synchronous_commit', 'local', true))\n",
    view!("(SELECT beats FROM beat)")
);

/// For a read-only session, in which the server refuses to count a heartbeat.
pub(super) const VIEW: &str = view!("NULL::int8");

/// `$1` incarnation.
pub(super) const END: &str =
    "UPDATE pactum.incarnations SET ended_at = now() WHERE id = $1 AND ended_at IS NULL";

/// `$1` gids. Returns at least one row, with the floor.
pub(super) const LOOK_UP: &str = "\
SELECT s.floor, d.gid, d.incarnation, d.number, d.decision, d.reason_kind, d.reason_message,
       d.branches, d.details, d.format
FROM pactum.log_state s LEFT JOIN pactum.decisions d ON d.gid = ANY ($1)";

/// Incarnations that ended and are not recovered, or have stragglers with a record (the coordinator that recovered them
/// may have died); and owners of commits without a row, which count as ended. The index is searched for the next owner
/// repeatedly, to avoid reading all commits.
pub(super) const UNRECOVERED: &str = "\
WITH RECURSIVE owners AS (
    (SELECT incarnation FROM pactum.decisions WHERE number > 0 ORDER BY incarnation LIMIT 1)
    UNION ALL
    SELECT (SELECT d.incarnation FROM pactum.decisions d
            WHERE d.number > 0 AND d.incarnation > o.incarnation ORDER BY d.incarnation LIMIT 1)
    FROM owners o WHERE o.incarnation IS NOT NULL
)
SELECT i.id FROM pactum.incarnations i
WHERE i.ended_at IS NOT NULL
  AND (i.recovered_at IS NULL
       OR EXISTS (SELECT FROM pactum.stragglers t JOIN pactum.decisions d ON d.gid = t.gid
                  WHERE t.incarnation = i.id))
UNION
SELECT o.incarnation FROM owners o
WHERE o.incarnation IS NOT NULL
  AND NOT EXISTS (SELECT FROM pactum.incarnations i WHERE i.id = o.incarnation)
ORDER BY 1";

/// The number up to which the commits of incarnation `$1` are finished, except for stragglers.
macro_rules! mark {
    () => {
        "mark AS (
    SELECT CASE WHEN i.recovered_at IS NOT NULL THEN 9223372036854775807
                ELSE coalesce(p.finished_through, 0) END AS finished_through
    FROM (SELECT $1::uuid AS id) w
    LEFT JOIN pactum.incarnations i ON i.id = w.id
    LEFT JOIN pactum.progress p ON p.incarnation = w.id
)"
    };
}

/// `$1` incarnation, `$2` after this number, `$3` limit, `$4` how many commits to read. Finds unfinished ones among the
/// next `$4` commits, so the cost does not depend on their total number. An empty result does not mean that there are
/// no more. `number > 0` makes the server use the partial index. Stragglers are looked up by their key for each row,
/// which is the best plan while the list grows.
pub(super) const UNFINISHED_NEAR: &str = concat!(
    "WITH ",
    mark!(),
    "
SELECT gid, incarnation, number, decision, reason_kind, reason_message, branches, details, format
FROM (SELECT * FROM pactum.decisions
      WHERE incarnation = $1 AND number > 0 AND number > $2::int8 ORDER BY number LIMIT $4) d
WHERE number > (SELECT finished_through FROM mark)
   OR (SELECT t.incarnation FROM pactum.stragglers t WHERE t.gid = d.gid) = $1
ORDER BY number LIMIT $3"
);

/// `$1` incarnation, `$2` after this number, `$3` limit. Finds the next unfinished commits wherever they are, but reads
/// every straggler of the incarnation.
pub(super) const UNFINISHED_FAR: &str = concat!(
    "WITH ",
    mark!(),
    ", unfinished AS (
    (SELECT d.* FROM pactum.decisions d
     WHERE d.incarnation = $1 AND d.number > 0
       AND d.number > greatest($2::int8, (SELECT finished_through FROM mark))
     ORDER BY d.number LIMIT $3)
    UNION
    (SELECT d.* FROM pactum.stragglers t JOIN pactum.decisions d ON d.gid = t.gid
     WHERE t.incarnation = $1 AND d.number > $2::int8
     ORDER BY d.number LIMIT $3)
)
SELECT gid, incarnation, number, decision, reason_kind, reason_message, branches, details, format
FROM unfinished ORDER BY number, gid LIMIT $3"
);

/// `$1` incarnation. If it has no row it gets one, so that it is not recovered again and again; it stays in doubt if it
/// was. A live incarnation is not changed.
pub(super) const MARK_RECOVERED: &str = "\
INSERT INTO pactum.incarnations AS i (id, address, ended_at, recovered_at, doubted)
SELECT $1, '', now(), now(), s.absent_doubted FROM pactum.log_state s
ON CONFLICT (id) DO UPDATE SET recovered_at = now()
WHERE i.ended_at IS NOT NULL AND i.recovered_at IS NULL";

/// `$1` incarnation and `$2` its mark, `$3` gids and `$4` owners of new stragglers, `$5` gids of finished ones. A
/// single statement, so that all or nothing is written. A mark never moves back.
pub(super) const RECORD_FINISHED: &str = "\
WITH mark AS (
    UPDATE pactum.progress SET finished_through = $2 WHERE incarnation = $1 AND finished_through < $2
), listed AS (
    INSERT INTO pactum.stragglers (gid, incarnation)
    SELECT * FROM unnest($3::uuid[], $4::uuid[]) ON CONFLICT (gid) DO NOTHING
)
DELETE FROM pactum.stragglers WHERE gid = ANY ($5::uuid[])";

/// `$1` gids, `$2` owners, `$3` branches, `$4` details, `$5` ages in seconds, `$6` format, `$7` gids to delete.
pub(super) const RECORD_UNDECIDED: &str = "\
WITH kept AS (
    INSERT INTO pactum.undecided AS u (gid, incarnation, branches, details, format, began_at)
    SELECT n.gid, n.incarnation, n.branches, n.details, $6::int2, now() - make_interval(secs => n.age)
    FROM unnest($1::uuid[], $2::uuid[], $3::text[], $4::text[], $5::float8[])
        AS n (gid, incarnation, branches, details, age)
    ORDER BY n.gid
    ON CONFLICT (gid) DO UPDATE SET branches = excluded.branches, details = excluded.details
)
DELETE FROM pactum.undecided WHERE gid = ANY ($7::uuid[])";

/// `$1` gids, `$2` branches, `$3` incarnations, `$4` resources, `$5` instances, `$6` markers, `$7` outcomes. Updates
/// even unchanged rows, to make sure that they are durable.
pub(super) const RECORD_HEURISTICS: &str = "\
INSERT INTO pactum.heuristics (gid, branch, incarnation, resource, instance, marker, outcome)
SELECT n.gid, n.branch, n.incarnation, n.resource, n.instance, n.marker, n.outcome
FROM unnest($1::uuid[], $2::int8[], $3::uuid[], $4::text[], $5::uuid[], $6::bool[], $7::text[])
    AS n (gid, branch, incarnation, resource, instance, marker, outcome)
ORDER BY n.gid, n.branch
ON CONFLICT (gid, branch) DO UPDATE SET outcome = excluded.outcome";

/// As [`RECORD_HEURISTICS`], and `$8` the times in seconds since 1970. An outcome that is here may be newer, and stays.
pub(super) const KEEP_HEURISTICS: &str = "\
INSERT INTO pactum.heuristics (gid, branch, incarnation, resource, instance, marker, outcome, recorded_at)
SELECT n.gid, n.branch, n.incarnation, n.resource, n.instance, n.marker, n.outcome, to_timestamp(n.at)
FROM unnest($1::uuid[], $2::int8[], $3::uuid[], $4::text[], $5::uuid[], $6::bool[], $7::text[], $8::float8[])
    AS n (gid, branch, incarnation, resource, instance, marker, outcome, at)
ORDER BY n.gid, n.branch
ON CONFLICT (gid, branch) DO NOTHING";

/// `$1` the new floor. Rows below the present floor were checked before.
pub(super) const HAS_UNOWNED_COMMIT: &str = "\
SELECT EXISTS (
    SELECT FROM pactum.decisions d
    WHERE d.gid > (SELECT floor FROM pactum.log_state) AND d.gid <= $1 AND d.number > 0
      AND NOT EXISTS (SELECT FROM pactum.incarnations i WHERE i.id = d.incarnation)
      AND NOT EXISTS (SELECT FROM pactum.stragglers t WHERE t.gid = d.gid))";

/// The commits at or below `$1` that keep the floor from passing it. It reads only those above the marks.
macro_rules! unfinished_below {
    () => {
        "EXISTS (
    SELECT FROM pactum.incarnations i
    LEFT JOIN pactum.progress p ON p.incarnation = i.id
    JOIN pactum.decisions d ON d.incarnation = i.id AND d.number > 0
                           AND d.number > coalesce(p.finished_through, 0)
    WHERE i.recovered_at IS NULL AND d.gid <= $1
      AND NOT EXISTS (SELECT FROM pactum.stragglers t WHERE t.gid = d.gid))"
    };
}

/// `$1` the new floor.
pub(super) const HAS_UNFINISHED_COMMIT: &str = concat!("SELECT ", unfinished_below!());

/// `$1` the new floor, `$2` whether an unowned commit prevents it. No batch runs while the table is locked, so this
/// sees all commits.
pub(super) const RAISE_FLOOR: &str = concat!(
    "UPDATE pactum.log_state SET floor = $1 WHERE floor < $1 AND NOT $2 AND NOT ",
    unfinished_below!()
);

/// `$1` limit. Keeps unfinished commits and those with heuristic outcomes. Also deletes stragglers without a record,
/// since no record can be written below the floor.
pub(super) const DELETE_BELOW_FLOOR: &str = "\
WITH doomed AS (
    SELECT d.gid FROM pactum.decisions d
    WHERE d.gid <= (SELECT floor FROM pactum.log_state)
      AND NOT EXISTS (SELECT FROM pactum.stragglers t WHERE t.gid = d.gid)
      AND NOT EXISTS (SELECT FROM pactum.heuristics h WHERE h.gid = d.gid)
    ORDER BY d.gid LIMIT $1
), idle AS (
    DELETE FROM pactum.undecided WHERE gid IN (
        SELECT gid FROM pactum.undecided WHERE gid <= (SELECT floor FROM pactum.log_state) LIMIT $1)
), empty AS (
    DELETE FROM pactum.stragglers t WHERE t.gid <= (SELECT floor FROM pactum.log_state)
      AND NOT EXISTS (SELECT FROM pactum.decisions d WHERE d.gid = t.gid)
), gone AS (
    DELETE FROM pactum.decisions WHERE gid IN (SELECT gid FROM doomed) RETURNING 1
)
SELECT count(*) FROM gone";

/// `$1` age in seconds. Deletes prepare records of owners that were recovered or have no row. Their undecided
/// transactions are closed when a participant asks, so the records serve only operators.
pub(super) const DELETE_UNDECIDED_OF_THE_DEAD: &str = "\
DELETE FROM pactum.undecided WHERE gid IN (
    SELECT u.gid FROM pactum.undecided u
    WHERE u.began_at < now() - make_interval(secs => $1)
      AND NOT EXISTS (SELECT FROM pactum.incarnations i WHERE i.id = u.incarnation AND i.recovered_at IS NULL)
    LIMIT 5000)";

/// `$1` age in seconds. Reads records in gid order from the floor, up to the first that is younger. So no record is
/// forgotten too early, whatever time a caller put into its gid. Gids with a younger time inside are left out, so that
/// the floor never passes the log's clock. Reads at most 100 000 records, which limits this scan and that of the
/// following raise.
pub(super) const NEWEST_OLDER_THAN: &str = "\
WITH next AS MATERIALIZED (
    SELECT gid, decided_at <= now() - make_interval(secs => $1) AS old FROM pactum.decisions
    WHERE gid > (SELECT floor FROM pactum.log_state)
      AND gid <= (lpad(to_hex(floor(greatest(extract(epoch FROM now()) - $1, 0) * 1000)::int8), 12, '0')
                  || repeat('f', 20))::uuid
    ORDER BY gid LIMIT 100000
), young AS MATERIALIZED (
    SELECT gid FROM next WHERE NOT old ORDER BY gid LIMIT 1
)
SELECT gid FROM next
WHERE NOT EXISTS (SELECT FROM young) OR gid < (SELECT gid FROM young)
ORDER BY gid DESC LIMIT 1";

/// `$1` gids.
pub(super) const HEURISTICS_OF: &str = "\
SELECT gid, branch, incarnation, resource, instance, marker, outcome FROM pactum.heuristics
WHERE gid = ANY ($1) ORDER BY gid, branch";

/// `$1` only gids below this one, `$2` limit. Both columns are in descending order, so that the key can be read
/// backwards. With a join the server might read all decisions in that order.
pub(super) const LIST_HEURISTICS: &str = "\
SELECT h.gid, h.branch, h.incarnation, h.resource, h.instance, h.marker, h.outcome,
       (extract(epoch FROM h.recorded_at) * 1000000)::int8 AS recorded_at,
       (SELECT d.decision FROM pactum.decisions d
        WHERE d.gid = h.gid AND d.reason_kind IS DISTINCT FROM 'promise') AS decision
FROM pactum.heuristics h
WHERE h.gid < coalesce($1, 'ffffffff-ffff-ffff-ffff-ffffffffffff'::uuid)
ORDER BY h.gid DESC, h.branch DESC LIMIT $2";

/// `$1` gid.
pub(super) const FORGET_HEURISTICS: &str = "DELETE FROM pactum.heuristics WHERE gid = $1";

/// `$1` limit. The outcome is compared again when a row is deleted, since it may have changed.
pub(super) const CLEAR_AGREEING_HEURISTICS: &str = "\
WITH agreeing AS MATERIALIZED (
    SELECT h.gid, h.branch, h.outcome FROM pactum.heuristics h
    WHERE h.outcome IN ('committed', 'aborted')
      AND (SELECT d.decision FROM pactum.decisions d
        WHERE d.gid = h.gid AND d.reason_kind IS DISTINCT FROM 'promise')
          = CASE h.outcome WHEN 'committed' THEN 'commit' ELSE 'abort' END
    ORDER BY h.gid, h.branch LIMIT $1
)
DELETE FROM pactum.heuristics h USING agreeing a
WHERE h.gid = a.gid AND h.branch = a.branch AND h.outcome = a.outcome
RETURNING h.gid, h.branch, h.incarnation, h.resource, h.instance, h.marker, h.outcome";

/// `$1` incarnations.
pub(super) const DOUBTED_OF: &str = "\
SELECT w.id FROM pactum.log_state s CROSS JOIN unnest($1::uuid[]) AS w (id)
LEFT JOIN pactum.incarnations i ON i.id = w.id
WHERE coalesce(i.doubted, s.absent_doubted)";

/// `$1` incarnations.
pub(super) const STORED: &str = "\
SELECT w.id, i.id IS NOT NULL, coalesce(i.doubted, s.absent_doubted), (extract(epoch FROM i.ended_at) * 1000000)::int8,
       coalesce(p.beats, 0)
FROM pactum.log_state s CROSS JOIN unnest($1::uuid[]) AS w (id)
LEFT JOIN pactum.incarnations i ON i.id = w.id LEFT JOIN pactum.progress p ON p.incarnation = w.id";

/// `$1` incarnations. Their events, and those of the whole log.
pub(super) const EVENTS_OF: &str = "\
SELECT kind, incarnation, (extract(epoch FROM at) * 1000000)::int8 FROM pactum.events
WHERE incarnation IS NULL OR incarnation = ANY ($1) ORDER BY id";

/// The server's identity. `history/adoption.rs` explains how the timeline is read.
macro_rules! server_columns {
    () => {
        "c.system_identifier AS system,
       ('x' || substr(pg_walfile_name(pg_current_wal_lsn()), 1, 8))::bit(32)::int8 AS timeline"
    };
}

/// Works without the log's schema.
pub(super) const SERVER: &str = concat!("SELECT ", server_columns!(), " FROM pg_control_system() c");

/// `$1` the session's mark. Reads the server's identity and the one that is stored in the log. If the log is opened for
/// reading only, the column `objects` may be missing.
pub(super) const OBSERVE: &str = concat!(
    "SELECT ",
    server_columns!(),
    ", (pg_current_wal_flush_lsn() - '0/0'::pg_lsn)::int8 AS position,
       coalesce(current_setting('pactum.session', true) = $1, false) AS own_session,
       s.system_identifier AS stored_system, s.timeline AS stored_timeline, s.switches,
       coalesce(has_table_privilege(to_regclass('pactum.addresses'), 'SELECT')
                AND has_table_privilege(to_regclass('pactum.addresses'), 'DELETE'), false) AS has_addresses,
       to_jsonb(s) ->> 'objects' AS stored_objects, ",
    objects!(),
    " AS objects
FROM pg_control_system() c CROSS JOIN pactum.log_state s"
);

/// Names a running server. The start tells it from others that were made from the same image.
macro_rules! instance {
    () => {
        "c.system_identifier || '/' || extract(epoch FROM pg_postmaster_start_time())"
    };
}

/// Names a database of a running server. Works without the log's schema.
pub(super) const DATABASE: &str =
    concat!("SELECT ", instance!(), " || '/' || current_database() FROM pg_control_system() c");

/// Who answers at an address of a log on several servers (`member/seat.rs`). Works on a log of one server too, which lacks the
/// columns of step 5. A server that is not admitted has no votes, and no second name.
pub(super) const OCCUPANT: &str = concat!(
    "SELECT s.cluster, to_jsonb(s) ? 'servers' AS is_member,
       to_jsonb(s) ->> 'servers' IS NOT NULL OR EXISTS (SELECT FROM pactum.progress) AS is_taken, ",
    instance!(),
    " AS instance, (to_jsonb(s) ->> 'audit_from')::int8 AS audit_from,
       array_remove(ARRAY[concat_ws('/', c.system_identifier, ",
    objects!(),
    ", m.made), (to_jsonb(s) ->> 'audit_from') || ' ' || m.made], NULL) AS names
FROM pg_control_system() c CROSS JOIN pactum.log_state s CROSS JOIN (
    SELECT string_agg(extract(epoch FROM installed_on)::text, ' ' ORDER BY version) AS made
    FROM pactum.migrations WHERE version <= 5) m"
);

/// Waits for running batches and blocks later ones. The tables are locked in the same order as by batches.
/// `connections/locks.rs` explains the first mode.
pub(super) const LOCK_HISTORY: &str = "\
LOCK TABLE pactum.incarnations, pactum.log_state IN SHARE UPDATE EXCLUSIVE MODE; \
LOCK TABLE pactum.incarnations IN EXCLUSIVE MODE; \
LOCK TABLE pactum.log_state IN EXCLUSIVE MODE";

/// As [`LOCK_HISTORY`], for changes that do not concern the floor and the switches.
pub(super) const LOCK_INCARNATIONS: &str = "LOCK TABLE pactum.incarnations IN SHARE UPDATE EXCLUSIVE MODE; \
LOCK TABLE pactum.incarnations IN EXCLUSIVE MODE";

/// As [`LOCK_HISTORY`], for the floor and for holds.
pub(super) const LOCK_STATE: &str = "LOCK TABLE pactum.log_state IN SHARE UPDATE EXCLUSIVE MODE; \
LOCK TABLE pactum.log_state IN EXCLUSIVE MODE";

/// `$1` system, `$2` timeline, `$3` object ids.
pub(super) const INTRODUCE: &str =
    "UPDATE pactum.log_state SET system_identifier = $1, timeline = $2, objects = $3";

/// `$1` system, `$2` timeline and `$4` object ids, each NULL if unchanged; `$3` the least number of switches.
pub(super) const SWITCH: &str = "\
UPDATE pactum.log_state SET system_identifier = coalesce($1, system_identifier),
    timeline = coalesce($2, timeline), objects = coalesce($4, objects), switches = greatest(switches + 1, $3), absent_doubted = true";

/// Used together with [`SWITCH`].
pub(super) const DOUBT: &str =
    "UPDATE pactum.incarnations SET ended_at = now(), doubted = true WHERE ended_at IS NULL";

/// The same for one of several servers. It may have lost a vote on an incarnation that had ended.
pub(super) const DOUBT_EVERYONE: &str = "\
UPDATE pactum.incarnations SET ended_at = coalesce(ended_at, now()), doubted = true, voters = '{}' WHERE NOT doubted";

/// `$1` gids. Returns those above the floor that have no record.
pub(super) const MISSING: &str = "\
SELECT w.gid FROM unnest($1::uuid[]) AS w (gid) CROSS JOIN pactum.log_state s
WHERE w.gid > s.floor AND NOT EXISTS (SELECT FROM pactum.decisions d WHERE d.gid = w.gid)
ORDER BY w.gid";

/// `$1` gids, `$2` their owners. Returns those above the floor without a commit record, unless a loss was already
/// reported for the owner; and whether there is another record, such as an abort written since.
pub(super) const MISSED: &str = "\
SELECT w.gid, w.owner, d.gid IS NOT NULL
FROM unnest($1::uuid[], $2::uuid[]) AS w (gid, owner) CROSS JOIN pactum.log_state s
LEFT JOIN pactum.decisions d ON d.gid = w.gid
WHERE w.gid > s.floor AND (d.decision = 'commit' AND d.incarnation = w.owner) IS NOT TRUE
  AND NOT EXISTS (SELECT FROM pactum.events e
                  WHERE e.kind = 'lost' AND e.incarnation = w.owner)
ORDER BY w.gid";

/// `$1` owners. Whether the log is in doubt already and none of these owners is live.
pub(super) const IS_IN_DOUBT: &str = "\
SELECT s.absent_doubted
       AND NOT EXISTS (SELECT FROM pactum.incarnations i WHERE i.id = ANY ($1) AND i.ended_at IS NULL)
FROM pactum.log_state s";

/// `$1` incarnation. Used after [`DOUBT`], for an incarnation that ended after the log went back, or has no row.
pub(super) const DOUBT_OWNER: &str = "\
INSERT INTO pactum.incarnations AS i (id, address, ended_at, doubted) VALUES ($1, '', now(), true)
ON CONFLICT (id) DO UPDATE SET doubted = true";

/// `$1` incarnation. Lifts its doubt, even if it has no row.
pub(super) const RELEASE_ONE: &str = "\
INSERT INTO pactum.incarnations AS i (id, address, ended_at)
SELECT $1, '', now() FROM pactum.log_state s
WHERE s.absent_doubted OR EXISTS (SELECT FROM pactum.incarnations k WHERE k.id = $1)
ON CONFLICT (id) DO UPDATE SET doubted = false WHERE i.doubted";

/// The same statement; the event says who lifted the doubt.
pub(super) const VOUCH: &str = RELEASE_ONE;

pub(super) const RELEASE_ALL: &str = "UPDATE pactum.incarnations SET doubted = false WHERE doubted";

/// Used together with [`RELEASE_ALL`].
pub(super) const RELEASE_ABSENT: &str = "UPDATE pactum.log_state SET absent_doubted = false";

/// `$1` kind, `$2` incarnation or null, `$3` detail.
pub(super) const NOTE: &str = "INSERT INTO pactum.events (kind, incarnation, detail) VALUES ($1, $2, $3)";

/// Returns at least one row, with the log's state.
pub(super) const STATUS: &str = concat!(
    "\
SELECT s.floor, s.switches, s.absent_doubted, i.id, i.address, i.ended_at IS NULL AS live,
       i.recovered_at IS NOT NULL AS recovered, i.doubted,
       (extract(epoch FROM i.started_at) * 1000000)::int8 AS started_at,
       (extract(epoch FROM i.ended_at) * 1000000)::int8 AS run_ended_at,
       ",
    replication_columns!(),
    "
FROM pactum.log_state s LEFT JOIN pactum.incarnations i
  ON i.ended_at IS NULL OR i.doubted OR i.recovered_at IS NULL
ORDER BY i.started_at, i.id"
);

/// The server's clock.
pub(super) const CLOCK: &str = "SELECT (extract(epoch FROM clock_timestamp()) * 1000000)::int8 AS micros";

/// `$1` limit.
pub(super) const EVENTS: &str = "\
SELECT (extract(epoch FROM at) * 1000000)::int8 AS at, kind, incarnation, who, detail
FROM pactum.events ORDER BY id DESC LIMIT $1";

/// `$1` the value for `synchronous_commit`, `$2` the session's mark. If the mark differs, this returns no row and
/// writes nothing.
pub(super) const BARRIER: &str = "\
SELECT pg_catalog.set_config('synchronous_commit', $1, true) = $1
       AND pg_catalog.set_config('client_min_messages', 'notice', true) = 'notice'
       AND pg_catalog.pg_logical_emit_message(true, 'pactum', 'barrier') IS NOT NULL
WHERE pg_catalog.current_setting('pactum.session', true) = $2";

/// Ends a transaction of `begin_forced`. Takes the locks of a decision, inserts one and rolls it back, and forces a
/// message instead.
pub(super) const TRY_WRITE: &str = "\
SAVEPOINT tried;
SELECT FROM pactum.incarnations LIMIT 1 FOR SHARE;
SELECT FROM pactum.log_state FOR SHARE;
INSERT INTO pactum.decisions (gid, incarnation, number, decision, reason_kind, reason_message)
VALUES (gen_random_uuid(), gen_random_uuid(), 0, 'abort', 'requested', 'tried');
ROLLBACK TO SAVEPOINT tried;
SELECT pg_catalog.pg_logical_emit_message(true, 'pactum', 'tried');
COMMIT";

/// Fails if the database has become read-only.
pub(super) const CHECK: &str = "SELECT 1 / (current_setting('transaction_read_only') = 'off')::int";
