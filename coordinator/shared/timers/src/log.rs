//! The decision log.

use std::time::Duration;

timers! {
    /// The shortest time limit for connecting, checks included. Between this and the longest, the statement limit applies.
    CONNECT_LIMIT_MIN = Duration::from_secs(3);

    /// The longest time limit for connecting.
    CONNECT_LIMIT_MAX = Duration::from_secs(10);

    /// How often an idle connection makes a forced write, to notice a log that refuses writes. Each costs one disk flush.
    TRY_WRITE_PERIOD = Duration::from_secs(10);

    /// How often an idle lane checks its connection, to notice the loss of the log before the next decision.
    IDLE_CHECK = Duration::from_secs(1);

    /// A connection that was used within this time is reused without a test. Longer than the usual heartbeat, so that this
    /// costs no round trip.
    TRUSTED_IDLE_MAX = Duration::from_secs(3);

    /// How long an idle connection may take to answer a test, or to close.
    IDLE_ANSWER = Duration::from_secs(1);

    /// A connection that had no work for this long is given up. A shorter time would make work that comes every few seconds
    /// connect each time.
    UNUSED_MAX = Duration::from_secs(10);

    /// After the server has refused a connection, or has let it wait this long, the open ones are shared for this time.
    CONNECT_AGAIN = Duration::from_secs(1);

    /// How long periodic work waits for its turn. After that it uses another connection, so that one slow statement stops
    /// nothing else.
    TURN_WAIT_MAX = Duration::from_millis(100);

    /// The longest wait for credentials. After it the attempt to connect fails.
    CREDENTIALS_WAIT = Duration::from_secs(5);

    /// The longest wait for an answer while a log is moved. No decision waits behind a move, and its COMMIT may have
    /// gigabytes to replicate.
    MOVE_ANSWER = Duration::from_mins(1);

    /// The pause between two attempts to migrate, in which statements that waited behind the last one can run.
    MIGRATION_PAUSE = Duration::from_secs(3);

    /// How long the end of an incarnation waits for maintenance. It delays a heartbeat, and the next one tries again.
    FENCE_PATIENCE = Duration::from_millis(200);

    /// How long other work waits for maintenance, or for an advisory lock that may be an application's.
    LOCK_PATIENCE = Duration::from_secs(1);

    /// For how long attempts at a snapshot are made. The commits of a coordinator that has died are finished sooner.
    SNAPSHOT_PATIENCE = Duration::from_secs(8);

    /// When an attempt at a snapshot that hangs is given up.
    SNAPSHOT_TIME_MAX = Duration::from_secs(15);

    /// How long to wait for the previous user of a SQLite log to close the file. After that, the log is refused as in use.
    SQLITE_CLOSE = Duration::from_secs(2);

    /// How often the generation of a running log in SQLite is advanced. If a copy older than this replaces the file, it is
    /// noticed. Each advance forces two small files and one row.
    GENERATION_PERIOD = Duration::from_mins(1);
}
