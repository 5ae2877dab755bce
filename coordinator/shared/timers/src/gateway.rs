//! The gateway.

use std::time::Duration;

timers! {
    /// How long the start waits for a coordinator. Transactions wait for one later.
    ATTACH_WITHIN = Duration::from_secs(5);

    /// How long the start waits for the first look at the databases.
    FIRST_LOOK_WITHIN = Duration::from_secs(2);

    /// How often the coordinators are asked whether they take transactions.
    ASK_EVERY = Duration::from_secs(1);

    /// The least time that a stop gives prepared branches to end.
    RECOVER_WITHIN = Duration::from_secs(2);

    /// A database that is silent for longer at the start counts as down.
    FIRST_ANSWER_WITHIN = Duration::from_secs(5);

    /// If the first check of a database takes longer, the start asks whether it is down.
    FIRST_CHECK_USUAL = Duration::from_millis(500);

    /// How long a connection to a database may take.
    CONNECT_WITHIN = Duration::from_secs(10);

    /// How long it may take to send a cancellation to a database.
    CANCEL_WITHIN = Duration::from_secs(2);

    /// How long a client may take to send its first message, or to read a refusal.
    START_WITHIN = Duration::from_secs(10);

    /// How long a client of MySQL may take to respond to the greeting, and then for the rest of its login. By default the server waits for 10 s.
    RESPONSE_WITHIN = Duration::from_secs(9);
    /// How long a login may take after its first message. This is the server's default.
    LOGIN_WITHIN = Duration::from_mins(1);

    /// How long the last bytes of a session may take.
    LAST_BYTES_WITHIN = Duration::from_secs(5);

    /// After this time the session of an aborted branch is closed, if its transaction could not be rolled back.
    CLEAR_WITHIN = Duration::from_secs(5);

    /// How long to wait for the reason of an abort. The branch keeps its locks meanwhile.
    REASON_WITHIN = Duration::from_millis(500);

    /// How long the answer `committed` waits for the rows. This is enough for a takeover.
    VISIBLE_WITHIN = Duration::from_secs(8);

    /// How long another gateway's coordinator may take to answer. After this time, a question goes to our own coordinator.
    NEIGHBOUR_ANSWER = Duration::from_secs(1);

    /// For how long a snapshot can be imported, and for how long the session that exports it takes new calls.
    SNAPSHOT_KEPT = Duration::from_secs(10);

    /// How long the server may take to accept a session that exports snapshots, or to answer in it.
    EXPORT_ANSWER = Duration::from_secs(4);

    /// How often a session that waits through an outage asks whether its server process still exists.
    VANISHED_EVERY = Duration::from_millis(500);

    /// How often to look for statements that wait for a lock which an outage keeps.
    STALLED_LOCKS_EVERY = Duration::from_millis(250);

    /// How long one database may delay that look at the others.
    STALLED_LOCKS_WITHIN = Duration::from_secs(4);

    /// The time between two looks at the databases.
    LOOK_EVERY = Duration::from_secs(5);

    /// How long a look at a database may take. Longer than the SDK tries to connect, so that it can name the cause.
    LOOK_WITHIN = Duration::from_secs(6);
}
