//! The log on several servers.

use std::time::Duration;

timers! {
    /// How long to wait for the other servers once a majority has answered. Their answers help, but are not needed.
    LATE_ANSWER = Duration::from_millis(50);

    /// How long to wait for more servers while the answers of a majority are not enough.
    NEEDED_ANSWER = Duration::from_secs(1);

    /// How long to wait for more answers when a majority has answered and they do not agree. The write of a live owner needs
    /// less.
    SETTLING = Duration::from_millis(100);

    /// How long a command waits for the state of the last server. A server's own limits end sooner.
    EVERY_ANSWER = Duration::from_secs(15);

    /// How long an existing log waits for the servers beyond a majority when it is opened. A slower one joins later.
    LATE_OPENING = Duration::from_millis(500);

    /// How soon a server that could not be reached is tried again.
    REOPEN_PAUSE = Duration::from_millis(500);

    /// A server that has failed for this long may hang, so it gets only one question at a time.
    HANGS_AFTER = Duration::from_millis(500);

    /// How long the other questions to such a server wait for their turn.
    PROBE_WAIT = Duration::from_millis(500);

    /// How long a new writer waits for connections to more than a majority.
    LATE_CONNECTION = Duration::from_millis(200);

    /// How long a new writer waits for connections to a majority, if the servers do not refuse them. Longer than the limit of a
    /// single attempt.
    NEEDED_CONNECTION = Duration::from_secs(12);

    /// How long a new incarnation waits for the servers beyond a majority. One that starts without a server has a vote less:
    /// if it ends soon, and another server is replaced, its undecided transactions cannot be closed.
    LATE_START = Duration::from_secs(1);

    /// After this time a start cannot arrive any more: the server's own limits have ended the statement.
    START_ARRIVES_WITHIN = Duration::from_secs(15);

    /// For so long a server counts as down after its disk was full. The trial write of a new connection may still succeed,
    /// since it needs less room than a decision.
    FULL_FOR = Duration::from_secs(30);

    /// How often the servers are compared while one of them lacks a vote. It takes longer after each failure.
    COMPARE_SOON = Duration::from_secs(2);

    /// The same while all is well. A server that was away is looked at when it is back.
    COMPARE_RARELY = Duration::from_mins(1);

    /// How long a coordinator with another set of servers must be silent to count as stopped. The same as the default lease.
    STRANGER_SILENT = Duration::from_secs(3);

    /// How long a coordinator of this log may need to notice that servers were replaced, and to take a new incarnation.
    REPLACEMENT_NOTICED = Duration::from_secs(5);

    /// How long the coordinators of a log on one server must be silent before it grows. Longer than the usual lease.
    SILENT_BEFORE_GROWING = Duration::from_secs(4);
}
