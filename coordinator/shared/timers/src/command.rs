//! The command `pactum`.

use std::time::Duration;

timers! {
    /// How long a backup waits for a connection to a database.
    BACKUP_CONNECT = Duration::from_secs(15);

    /// How long a heartbeat must stand still before its coordinator counts as silent. The same as the default `lease`.
    HEARTBEAT_STILL = Duration::from_secs(3);

    /// How often the gateway's file with the databases is read.
    LOGINS_PERIOD = Duration::from_secs(2);

    /// How long the relay's check waits for the outbox's database, and for a coordinator.
    RELAY_CHECK = Duration::from_secs(2);

    /// The least time that `tx unblock` waits for its answer. The coordinator asks the silent database before and after the
    /// act, and waits for the commit in between.
    UNBLOCK_ANSWER = Duration::from_secs(15);
}
