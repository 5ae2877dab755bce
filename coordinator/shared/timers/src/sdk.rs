//! The SDK.

use std::time::Duration;

timers! {
    // Connections to coordinators

    /// When the coordinator is first told the name of a transaction that is still open. By default it writes such a
    /// transaction to the log after a second.
    DESCRIBE_AFTER = Duration::from_millis(500);

    /// How often a silent connection is pinged.
    KEEP_ALIVE_INTERVAL = Duration::from_secs(5);

    /// How long to wait for the answer to a ping. So a dead coordinator is noticed within ten seconds. With a shorter time,
    /// a busy one would count as dead.
    KEEP_ALIVE_TIMEOUT = Duration::from_secs(5);

    /// A learned coordinator that cannot be reached is dropped if no other has named it for this long.
    LET_GO_AFTER = Duration::from_secs(30);

    /// How long to wait before connecting to a coordinator that was named. A given address may lead to it too, and may just
    /// be connecting.
    DIAL_AFTER = Duration::from_millis(300);

    /// How long the coordinator has to end its side of an application's stream after the last handle was dropped.
    PIPELINE_CLOSE = Duration::from_secs(1);

    /// How long the coordinator has to end its side when a participant ends a stream.
    SESSION_CLOSE = Duration::from_secs(1);

    /// How long an embedded coordinator may take to register in the log. The log has just answered.
    EMBEDDED_READY = Duration::from_secs(30);

    /// The pause before an embedded coordinator that has failed is started again.
    EMBEDDED_RESTART = Duration::from_secs(1);

    // Applications

    /// How long to wait for an answer before asking again, if possible another coordinator. Well above the 5 s after which
    /// a coordinator answers for a decided transaction with unfinished branches.
    COORDINATOR_ANSWER = Duration::from_secs(15);

    /// Longest wait for a coordinator after a silence, if others are connected.
    SILENT_WAIT_MAX = Duration::from_secs(2);

    /// How long to try to tell the coordinator of an abort, which happens at the deadline anyway.
    ABORT_WAIT = Duration::from_secs(5);

    /// How long a shutdown waits for transactions to end.
    SHUTDOWN_WAIT = Duration::from_secs(10);

    /// How long a database may take for one step of a snapshot, and a coordinator to accept the call.
    SNAPSHOT_STEP = Duration::from_secs(5);

    /// How long to wait for the coordinator's next step of a snapshot. A coordinator ends the call sooner.
    SNAPSHOT_CALL = Duration::from_secs(20);

    /// How long one coordinator may take to say which transactions are unfinished.
    UNFINISHED_ANSWER = Duration::from_secs(5);

    /// How long programs wait for one decided branch. This is enough for a takeover.
    CATCH_UP = Duration::from_secs(10);

    /// How often a participant looks for evidence that it can delete. The log takes far less to write an end to its disk.
    EVIDENCE_SWEEP = Duration::from_secs(10);

    /// If a coordinator has not answered a question within this time, another one is asked as well.
    ASK_ANOTHER = Duration::from_millis(100);

    /// How often the old markers of MySQL and MariaDB are deleted.
    FORGET_EVERY = Duration::from_mins(10);

    /// While a branch waits for a service that is down, how often statements that wait for its locks are looked for.
    STALLED_LOOK = Duration::from_millis(500);

    /// How long programs that catch up wait for one coordinator. They then ask again.
    CATCH_UP_ANSWER = Duration::from_secs(2);

    /// A decided branch usually ends within this time. Only after it is the log asked for the other branches.
    CATCH_UP_LINGERS = Duration::from_millis(50);

    /// How long to wait for the tasks that still run in a transaction. A task may have sent its result, and not have ended
    /// yet.
    TASKS_PATIENCE = Duration::from_secs(1);

    /// If a savepoint's future is twice not polled this long after it was woken, other work stops waiting for it. A wrong verdict
    /// leaves no wrong rows: at worst, the savepoint cannot roll back, and the transaction runs again.
    UNPOLLED_AFTER = Duration::from_millis(25);

    /// A `begin` stops waiting for its turn this long before the transaction's deadline. Its error, which names the cause, then
    /// comes before the general error of the deadline.
    TURN_MARGIN = Duration::from_millis(100);

    // Participants

    /// How often prepared branches are listed. A service may choose another length, and a gateway has this one.
    SCAN_INTERVAL = Duration::from_secs(5);

    /// How long a coordinator may be disconnected before others are asked about its branches. A service may choose this too.
    OWNER_GRACE = Duration::from_secs(2);

    /// How long a prepared branch waits for its decision before it asks.
    DECISION_PATIENCE = Duration::from_secs(5);

    /// How often a branch in quarantine asks whether it was released.
    QUARANTINE_INTERVAL = Duration::from_secs(10);

    /// How long one-shot operations may still arrive after a participant has told its coordinators that it leaves.
    LEAVING_HEARD = Duration::from_millis(500);

    /// How long a participant's tasks may take to end after they were asked to.
    STOP_WAIT = Duration::from_secs(3);

    /// The time limit for looking at the branches of other logs.
    OTHER_LOGS_LOOK = Duration::from_secs(2);

    /// A resource fails its check if it does not answer within this time.
    CHECK_TIMEOUT = Duration::from_secs(10);

    /// Once one resource has passed its check, the others get this long. After that, attaching goes on without them, so
    /// that a slow database does not delay the branches of the others.
    STRAGGLER_WAIT = Duration::from_millis(500);

    /// How often to check a resource again that was left out.
    RECHECK_INTERVAL = Duration::from_secs(1);

    /// The pause after a probe that has passed. Its proof lasts twice as long.
    PROBE_TRUSTED = Duration::from_secs(15);


    /// Waiting messages need an operator once their destination has had no relay for so long. A restart takes less.
    RELAY_ABSENT_MAX = Duration::from_secs(30);

    /// How long a coordinator may take to accept the report of a resource that cannot attach.
    REPORT_ANSWER = Duration::from_secs(2);

    /// How long a scan for prepared branches may take. After that the resource is asked again.
    SCAN_TIMEOUT = Duration::from_secs(30);

    /// Pause between an attach and the next scan, unless the interval is shorter. After an outage a coordinator sends all
    /// its decisions by itself, perhaps thousands. Asking at once would make it send each of them twice.
    TOLD_WITHIN = Duration::from_millis(250);

    /// How long an operator's question may take, including its wait. A person is waiting for the answer.
    EXAMINE_TIME_MAX = Duration::from_secs(5);

    /// How long the first question of an operator waits for the first probe. Coordinators wait two seconds for the answer.
    FIRST_PROBE_WAIT = Duration::from_millis(1500);

    /// How long ending a branch for an operator may take. A resource may need this long to find out how the branch ended.
    /// After that the answer is *unknown*.
    OVERRULE_TIME_MAX = Duration::from_mins(2);

    /// How long a resource may take to list its waits for locks.
    LOCK_WAITS_ANSWER = Duration::from_secs(5);

    /// How often a resource is asked whether it can be reached.
    PING_INTERVAL = Duration::from_millis(500);

    /// A ping that takes longer may never be answered. A new connection is tried beside it.
    PING_USUAL = Duration::from_millis(500);

    /// When a ping is given up, and the next one begins.
    PING_TIME_MAX = Duration::from_secs(2);

    // All databases

    /// A connection that was idle for at most this long is used without a test, which would cost each branch a round trip.
    TRUSTED_IDLE_MAX = Duration::from_secs(1);

    /// How long an idle connection may take to answer a test. A healthy server under load is faster.
    IDLE_ANSWER_TIME_MAX = Duration::from_secs(2);

    /// How long making a connection may take, with its setup.
    ACQUIRE_TIME_MAX = Duration::from_secs(5);

    /// A new connection that takes longer may never come: sqlx tries again and again if the server is full.
    CONNECT_USUAL_MAX = Duration::from_millis(250);

    /// sqlx does not tell why its tries to connect fail. So after this time one is made without it.
    ASK_WHY_AFTER = Duration::from_secs(4);

    /// How often to look for connections that were idle for too long.
    TIDY_PERIOD_MAX = Duration::from_secs(2);

    /// How long all but the most recent connection may be idle. A shorter time would make bursts that come every few
    /// seconds connect each time.
    SURPLUS_IDLE_MAX = Duration::from_secs(10);

    /// How long a connection for looking at a database may be idle. An operator asks several questions in a row.
    LOOKING_IDLE_MAX = Duration::from_secs(10);

    /// The time limit for a statement that writes. It waits only for the disk and a synchronous standby. After this its
    /// result counts as unknown.
    STATEMENT_TIME_MAX = Duration::from_secs(30);

    /// The time limit for a short query.
    READ_TIME_MAX = Duration::from_secs(4);

    /// How long after the deadline to look for a PREPARE whose answer was lost. The vote is no in any case, and the next
    /// scan finds what is left.
    PURSUIT_GRACE = Duration::from_secs(10);

    /// How long after the deadline the database ends an abandoned session. This leaves time for an Abort that is on its
    /// way.
    ABANDONED_GRACE = Duration::from_secs(5);

    /// How long a rollback may take before the session is closed instead. The server then rolls back by itself.
    ROLLBACK_TIME_MAX = Duration::from_secs(5);

    // PostgreSQL

    /// If a rollback takes longer, it probably waits behind a statement whose future the service has dropped.
    ROLLBACK_PATIENCE = Duration::from_millis(250);

    /// If a rollback still waits so long after the cancel, the cancel may have missed a session that was no longer in its
    /// branch. A coordinator waits longer for the end of a branch.
    CANCEL_PATIENCE = Duration::from_secs(2);

    /// How long a rollback waits for a connection on which to cancel. A busy server makes many rollbacks slow at once.
    CANCEL_QUEUE_MAX = Duration::from_secs(1);

    /// How long a join waits for the transaction's coordinator. The session's program cannot cancel this wait.
    JOIN_WAIT = Duration::from_secs(5);

    /// If the end of a branch is not answered for this long, another connection checks why. A forced write takes
    /// milliseconds, or a second on a busy disk.
    END_SILENCE = Duration::from_secs(3);

    /// How often an unanswered end of a branch is checked again. Each check needs a connection, and many branches wait if a
    /// standby is down.
    END_CHECK_PERIOD = Duration::from_secs(5);

    /// Extra time for an answer to the end of a branch that was on its way during the check.
    END_ARRIVAL = Duration::from_secs(1);

    /// If the database cannot be reached for this long, the end of a branch counts as unknown.
    END_UNREACHABLE = Duration::from_secs(30);

    /// How long finished work waits for room among the last branches, before it is prepared instead.
    LAST_BRANCH_ROOM = Duration::from_millis(250);

    /// How long the session of a prepared branch is kept from its pool while the outcome is not known. Then it is closed.
    SESSION_HOLD_MAX = Duration::from_secs(1);

    /// After a branch could not be the last one, its permit to try is kept for this long. Each try costs a round trip.
    UNHEALTHY_PAUSE = Duration::from_secs(10);

    /// How long a branch tries again while the server has no room for it. It votes no then, since the prepared branches may
    /// be waiting for it.
    CROWDED_TIME_MAX = Duration::from_secs(3);

    /// After this time without a new turn to prepare, one is given beyond the limit.
    SLOTS_STANDSTILL = Duration::from_millis(250);

    /// How long the connection may take on which the hooks of a service's pool are tried.
    POOL_HOOKS_CONNECT = Duration::from_secs(5);

    /// A service usually notices an abort within this time, and no query is needed to see whether it has ended the branch
    /// itself.
    ABORT_NOTICED = Duration::from_millis(100);

    /// How long to wait for a transaction that holds a marker's key. The caller asks again anyway.
    SETTLE_LOCK_TIME_MAX = Duration::from_secs(2);

    /// How long raising the markers' floor may wait for running commits. Later commits wait behind it.
    RAISE_LOCK_TIME_MAX = Duration::from_secs(1);

    /// The usual settings of sessions are read again after this time, since a change of the time limits does not show
    /// otherwise.
    SETTINGS_TRUSTED = Duration::from_secs(1);

    /// How long the list of prepared branches waits for its turn. Well below the time limit of a scan, so that a long queue
    /// cannot prevent it.
    LISTING_TURN = Duration::from_secs(5);

    // The databases of one server behind a gateway

    /// The least time between two overviews of a server. All who ask meanwhile share the next one.
    OVERVIEW_GAP = Duration::from_millis(100);

    /// How long a database waits for its turn to be queried directly. This leaves its check the time to connect.
    DIRECT_QUERY_QUEUE_MAX = Duration::from_secs(4);

    /// The same if an operator waits, whose coordinator gives up after 2 s.
    DIRECT_QUERY_QUEUE_OF_OPERATOR = Duration::from_millis(500);

    /// How long a direct query that has failed again keeps its turn. This limits the failed logins at a server.
    DIRECT_QUERY_FAILED_PAUSE = Duration::from_millis(250);

    /// For how long a direct query shows that the gateway's own login works.
    DIRECT_QUERY_TRUSTED = Duration::from_secs(10);

    /// After this time, operators are shown a new message if it still waits in its outbox.
    OUTBOX_SETTLED = Duration::from_secs(3);

    // The journal

    /// How much longer than a call its claim lasts, for writing the result.
    CLAIM_MARGIN = Duration::from_secs(1);

    /// How often the journal is searched for calls that are owed.
    SWEEP_PERIOD = Duration::from_secs(1);
}
