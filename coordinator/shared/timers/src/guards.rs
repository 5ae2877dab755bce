//! The checks that the log and the SDK share.

use std::time::Duration;

timers! {
    /// The head start of each host before the next one is tried. Longer than a connection usually takes, and too short to
    /// be noticed.
    HOST_HEAD_START = Duration::from_millis(200);

    /// How long the second connection may wait for a session before the check for a pooler goes on without it. A pooler in
    /// session mode may let it wait, which is no reason to refuse the pooler.
    POOLER_CONNECT = Duration::from_secs(3);

    /// The time limit of the whole check for a pooler.
    POOLER_CHECK = Duration::from_secs(10);

    /// After this time, the check for a pooler ends as soon as it has made its least number of rounds.
    POOLER_ROUNDS = Duration::from_secs(2);

    /// How long a passed check for a pooler holds for new connections. A reload can change a pooler's mode.
    POOLER_TRUSTED = Duration::from_mins(1);

    /// A connection to the former host that was being made during a move can join the pool after it. For this long, each
    /// connection that returns to the pool is asked where it leads.
    AFTER_MOVE = Duration::from_secs(10);

    /// How long a host may be silent. The first choice of the primary waits as long for all hosts.
    HOST_ANSWER = Duration::from_secs(2);

    /// How long the search for the primary waits for a connection to a host.
    HOST_CONNECT = Duration::from_secs(5);
}
