//! The relay.

use std::time::Duration;

timers! {
    /// How long after a relay's death another one takes over.
    LEASE_TIME = Duration::from_secs(5);

    /// The pause between two tries to get the lease or a connection.
    TRY_AGAIN = Duration::from_secs(1);

    /// How long a stop waits for the messages in flight.
    STOP_TIME_MAX = Duration::from_secs(10);

    /// A sink gets this much longer than its timeout, so that it can name the cause.
    SINK_GRACE = Duration::from_millis(1500);

    /// The pause between two rounds in which rejected messages are sent again, while none of them arrives.
    REJECTED_PAUSE = Duration::from_secs(20);

    /// How long to wait for the body of a webhook's answer.
    WEBHOOK_BODY = Duration::from_secs(1);

    /// How long the outbox's database may take to answer. A longer silence means a dead connection.
    DATABASE_ANSWER = Duration::from_secs(30);
}
