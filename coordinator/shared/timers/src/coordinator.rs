//! The coordinator.

use std::time::Duration;

timers! {
    /// The least time that a part must be away before requests stop waiting for it. A lower `patience` counts as this.
    PATIENCE_MIN = Duration::from_secs(2);

    /// How long a participant's report of an outage counts. The participant repeats it each second.
    OUTAGE_REPORT_KEPT = Duration::from_secs(5);

    /// After this time, a resource without any participant counts as retired, and no longer as down.
    ABSENCE_KEPT = Duration::from_hours(1);

    /// The pause between attempts to store heuristic outcomes.
    HEURISTICS_RETRY = Duration::from_secs(1);

    /// For how long after it was forgotten the same heuristic outcome counts as a repetition. A later one is stored again.
    HEURISTICS_ECHO = Duration::from_mins(1);

    /// How long recovery may take before it counts as behind. A takeover of a few thousand commits takes less, so readiness
    /// does not change with each.
    BEHIND_AFTER = Duration::from_secs(10);

    /// The time that each sample covers in the history of the metrics.
    SAMPLE_PERIOD = Duration::from_secs(10);

    /// How long a scrape waits for the current list of what waits. After that it shows the previous one, so that a
    /// participant that hangs cannot make it fail.
    SCRAPE_PATIENCE = Duration::from_secs(3);

    /// How long a participant's stream waits for the heartbeat that may show a new coordinator. A log that takes longer
    /// cannot close a transaction soon either.
    NEWCOMER_WAIT = Duration::from_millis(500);

    /// A commit that recovery has not finished after this time waits for a resource in trouble, and no longer counts
    /// against the limit. A longer time delays the commits behind it. With a shorter one, more of them pile up at a slow
    /// resource.
    RECOVERY_MOVING = Duration::from_secs(3);

    /// How long recovery waits for room in the shards before it goes on listing without handing over. A longer wait delays
    /// the mark and the log's floor. After a shorter one, commits may be read a second time that could soon have been
    /// handed over.
    RECOVERY_ROOM = Duration::from_millis(500);

    /// How long a report of a resource that cannot attach is shown.
    REPORT_KEPT = Duration::from_secs(15);

    /// How long a participant may work on a decision before it is resent. If this is shorter, slow participants get
    /// decisions twice. If it is longer, a branch waits longer when a participant has dropped its decision.
    IN_HAND_MAX = Duration::from_secs(30);

    /// How long an attached participant may work on a decision before another one gets it too. If this is shorter, slow hooks
    /// overlap. If it is longer, the branches of a process that hangs keep their locks longer.
    LEFT_TO_HOLDER = Duration::from_secs(10);

    /// How long a commit is left to an owner whose heartbeat has not moved since we started. It moves every second.
    LEFT_TO_STILL_OWNER = Duration::from_millis(1900);

    /// For how long after the end of a branch an inquiry is taken to come from an older list of prepared branches.
    STALE_LIST = Duration::from_secs(2);

    /// How long peers may take to read their last answers when the coordinator stops.
    LAST_ANSWERS = Duration::from_secs(1);

    /// How often to look whether the files for TLS have changed.
    TLS_FILES_PERIOD = Duration::from_secs(1);

    /// How long a client whose handshake was refused may take to read why. If the connection were closed at once, the
    /// system could drop the alert.
    TLS_ALERT = Duration::from_secs(1);

    /// How long to wait until participants report that they drain. One round trip is enough.
    DRAIN_HEARD = Duration::from_secs(1);

    /// How long an operator waits until the end of an act is in the audit trail.
    ACT_END = Duration::from_secs(5);

    /// How long an operator waits for the acknowledgement of an unblocked branch.
    UNBLOCK_CONFIRMED = Duration::from_secs(5);

    /// How long the log may take to answer one question for the list of what waits.
    LOG_PATIENCE = Duration::from_secs(2);

    /// How long the log may take to name the transactions in the list of what waits.
    NAMES_PATIENCE = Duration::from_millis(500);

    /// The time limit of a trial transaction, with its repetitions.
    TRIAL_TIMEOUT = Duration::from_secs(3);

    /// How long the log may list a finished commit as unfinished: its finish mark waits two seconds for earlier commits. A
    /// living coordinator's commit only counts as waiting after this time.
    FINISHED_WITHIN = Duration::from_secs(5);

    /// Every transaction is in doubt for a moment. Those younger than this are counted, but not listed.
    ORDINARY_DOUBT = Duration::from_secs(1);

    /// In a healthy system, no branch stays prepared for this long. One that does is critical, because others wait for its locks.
    STUCK_AFTER = Duration::from_mins(1);

    /// The least time for which a list of what waits is used again.
    WAITING_VALID = Duration::from_secs(1);

    /// How often a coordinator tells the others what it sees, if that has changed.
    NOTES_PERIOD = Duration::from_secs(2);

    /// A process counts as vanished only after this time. Before that, the notes of other coordinators may be too old to show
    /// that it has reconnected or was replaced.
    VANISHED_AFTER = Duration::from_secs(6);

    /// How long a vanished process is listed, unless it is replaced or dismissed.
    VANISHED_KEPT = Duration::from_hours(24);

    /// Failures that are further apart than this do not belong to one series.
    FAILURES_KEPT = Duration::from_mins(15);

    /// Failures must go on for this long before they are a problem. They are over after a pause that is six times as long.
    FAILURES_SPAN = Duration::from_secs(10);
}
