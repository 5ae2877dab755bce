package pactum.spring;

import java.net.URLEncoder;
import java.nio.charset.StandardCharsets;
import java.sql.SQLException;
import java.time.Duration;
import java.time.Instant;
import java.util.ArrayList;
import java.util.List;
import java.util.Objects;
import java.util.stream.Stream;
import org.jspecify.annotations.Nullable;
import org.springframework.transaction.TransactionDefinition;
import org.springframework.transaction.TransactionSystemException;
import org.springframework.transaction.support.DefaultTransactionDefinition;
import org.springframework.util.Assert;

/**
 * One transaction, and its calls to the gateway. It begins as an ordinary local transaction. It becomes global, which
 * means that the gateway coordinates its commit, when it uses a second database or calls a service. Its connection to
 * each database is called a branch.
 */
final class Transaction {
    private static final long TIMEOUT_MAX_MS = 3_600_000;
    private static final Duration RECONNECT_TIME = Duration.ofSeconds(30);

    final DefaultTransactionDefinition definition;
    final Settings settings;
    final List<Branch> branches;
    final Outsiders outsiders = new Outsiders(this);

    /**
     * The branches at the gateway, in the order of their first use. The first is the root, whose COMMIT commits all
     * others. In a called service, the root is in the caller.
     */
    final List<Branch> used = new ArrayList<>();

    /** The branches that called services have reported in their pactum-enlisted headers. */
    final List<String> enlisted = new ArrayList<>();

    /** The open savepoints. If another database is used later, all of them are set there too. */
    final List<Savepoint> savepoints = new ArrayList<>();

    @Nullable String traceparent;

    /** Why the transaction cannot commit. */
    @Nullable RuntimeException failure;

    /** The latest deadlock or serialization failure. It is kept because the application may have caught it. */
    @Nullable SQLException conflict;

    /** The value of the header pactum-aborted, if a called service has answered that the transaction must abort. */
    @Nullable String abortOfService;

    /**
     * The latest answer of the SQL function pactum.finish. The last answer is the receipt, with which the outcome can
     * be asked. In a service that has joined its caller's transaction, it is the list of the service's branches.
     */
    String finished = "";

    /** How many statements have run in all branches, including those for savepoints. */
    int steps;

    boolean isGlobal;
    boolean isJoined;
    boolean isOver;
    boolean declinesWait;
    boolean hasSeparateBranches;

    /** Whether the application has said that the transaction may go on from MySQL to another database or a service. */
    boolean isDeclared;

    /** Whether MySQL has rolled back after that conflict. Its next statement would begin a new local transaction. */
    boolean hasLostWork;

    /** Whether the switch for tests applies, which it does until the transaction meets a gateway or a real caller. */
    boolean mayBypass;
    boolean hasCaller;

    private final long began = System.nanoTime();
    private @Nullable String context;
    private boolean wasEndedByHand;

    /** A definition that has options of Pactum. */
    interface Options {
        void applyTo(Transaction transaction);
    }

    /** A savepoint that covers all databases. They may be read-only until its end. */
    record Savepoint(String statement, boolean isReadOnly) {
        void setIn(Branch branch) throws SQLException {
            branch.execute(statement);
            if (isReadOnly && branch.isPostgres()) {
                branch.execute("SET TRANSACTION READ ONLY");
            }
        }
    }

    Transaction(DefaultTransactionDefinition definition, Engine engine) {
        this.definition = definition;
        settings = engine.settings;
        branches = engine.pools.stream().map(Branch::new).toList();
        mayBypass = settings.isWithoutGateway();
    }

    void join(String callersContext) {
        // Tests may make a context up. One that a gateway has made needs a real transaction.
        hasCaller = !mayBypass || callersContext.matches("[0-9a-f]{32}-[0-9a-f]{32}-.*");
        mayBypass = !hasCaller;
        context = hasCaller ? callersContext : null;
        isGlobal = true;
        isJoined = true;
    }

    /** Marks the transaction so that it cannot commit. Returns the first failure that was recorded. */
    RuntimeException fail(RuntimeException reason) {
        failure = Objects.requireNonNullElse(failure, reason);
        return failure;
    }

    RuntimeException fail(String reason) {
        return fail(new TransactionAbortedException(reason));
    }

    RuntimeException fail(SQLException error) {
        var followsConflict = conflict != null && Errors.hasState(error, "25P02");
        return fail(Errors.translate(followsConflict ? conflict : error));
    }

    void check() {
        if (isGlobal && wasEndedByHand) {
            fail("the application has sent COMMIT or ROLLBACK by hand");
        }
        if (isGlobal && hasLostWork) {
            fail(conflict);
        }
        if (failure != null) {
            throw failure;
        }
    }

    /**
     * Applies the isolation level that a nested method asks for. The level can change only before the transaction's
     * first statement.
     */
    void demandIsolation(int level) {
        if (level != TransactionDefinition.ISOLATION_DEFAULT && level != definition.getIsolationLevel()) {
            Assert.state(opened().isEmpty(), "The transaction has already begun with another isolation level");
            definition.setIsolationLevel(level);
        }
    }

    /**
     * Makes the transaction global, and returns its context: the text by which other connections and services join it.
     * In tests without a gateway, there is none.
     */
    @Nullable String context() {
        isGlobal = true;
        check();
        if (context == null && used.isEmpty()) {
            openAny();
        } else if (context == null) {
            try {
                context = used.get(0).enter(options());
            } catch (SQLException error) {
                throw fail(error);
            } catch (RuntimeException error) {
                throw fail(error);
            }
        }
        return context;
    }

    private List<Branch> opened() {
        return branches.stream().filter(Branch::isConnected).toList();
    }

    /** Opens the first database that is behind the gateway. */
    private void openAny() {
        for (var branch : branches) {
            open(branch);
            if (!used.isEmpty()) {
                return;
            }
        }
        if (!mayBypass) {
            throw fail(branches.get(0).pool + " " + Outsiders.CURE);
        }
    }

    void open(Branch branch) {
        check();
        if (branch.isConnected()) {
            return;
        }

        try {
            begin(branch);
            for (var savepoint : savepoints) {
                savepoint.setIn(branch);
            }
        } catch (SQLException error) {
            throw fail(error);
        } catch (RuntimeException error) {
            throw fail(error);
        }
    }

    /** Begins the branch's local transaction. If the pool's connection turns out to be closed, tries another one. */
    private void begin(Branch branch) throws SQLException {
        var deadline = Instant.now().plus(RECONNECT_TIME);
        while (true) {
            try {
                branch.connect();
                if (!branch.isAtGateway()) {
                    branch.begin(definition, false);
                    outsiders.branches.add(branch);
                    return;
                }

                if (!used.isEmpty()) {
                    context();
                }
                isGlobal |= isDeclared && branch.isMysql;
                branch.begin(definition, isGlobal);
                if (isGlobal) {
                    context = branch.enter(options());
                }
                used.add(branch);
                mayBypass = false;
                return;
            } catch (SQLException error) {
                var wasDead = branch.isConnected() && Errors.hasState(error, "08", "57P01", "57P02", "57P05");
                branch.release();
                if (!wasDead || Instant.now().isAfter(deadline)) {
                    throw error;
                }
            }
        }
    }

    private String options() {
        var options = option("waiting_rule", declinesWait ? "off" : null);
        options += option("traceparent", Traces.orCurrent(traceparent));
        if (context != null) {
            return options + option("commit", hasCaller ? null : "with_root") + option("context", context);
        }

        options += option("branches", hasSeparateBranches ? "separate" : null);
        options += option("name", definition.getName());
        if (definition.getTimeout() == TransactionDefinition.TIMEOUT_DEFAULT) {
            return options;
        }

        var left = Duration.ofSeconds(definition.getTimeout()).minusNanos(System.nanoTime() - began).toMillis();
        if (left <= 0) {
            throw fail("its timeout has passed");
        }
        return options + "timeout_ms=" + Math.min(left, TIMEOUT_MAX_MS);
    }

    private static String option(String name, @Nullable String value) {
        return value == null ? "" : name + "=" + URLEncoder.encode(value, StandardCharsets.UTF_8) + "&";
    }

    void beforeStatement(Branch branch) {
        check();
        if (branch.needsTurn) {
            try {
                branch.execute("SELECT pactum.turn()");
            } catch (SQLException error) {
                throw fail(error);
            }
            branch.needsTurn = used.stream().anyMatch(other -> other != branch && other.hasHiddenWork);
        }
    }

    void afterStatement(Branch branch) {
        if (!used.contains(branch)) {
            return;
        }
        wasEndedByHand |= branch.hasEnded();
        for (var other : used) {
            if (other != branch) {
                other.needsTurn = true;
                branch.needsTurn |= other.hasHiddenWork;
            }
        }
    }

    void setSavepoint(Savepoint savepoint) {
        steps++;
        savepoints.add(savepoint);
        try {
            for (var branch : opened()) {
                savepoint.setIn(branch);
            }
        } catch (SQLException error) {
            fail(error);
        }
    }

    void keepSavepoints(int count) {
        savepoints.subList(count, savepoints.size()).clear();
    }

    /** Whether a read-only method of a called service is running. */
    boolean isReadOnlyNow() {
        return savepoints.stream().anyMatch(Savepoint::isReadOnly);
    }

    /**
     * Runs a savepoint statement in all used databases. An error is only recorded, and thrown by the next check, so
     * that it does not hide the exception that caused a rollback.
     */
    void executeEverywhere(String sql) {
        steps++;
        try {
            for (var branch : opened()) {
                branch.execute(sql);
                branch.schemas.forget();
            }
        } catch (SQLException error) {
            fail(error);
        }
    }

    /** Commits the transaction. A called service only prepares its branches. */
    void commit() {
        check();
        if (hasCaller && used.isEmpty() && enlisted.isEmpty()) {
            openAny();
        }

        refuseLostWork();
        outsiders.endReaders();
        finished = String.join(",", enlisted);
        for (int index = used.size() - 1; index >= 0; index--) {
            var branch = used.get(index);
            var mayHaveCommitted = false;
            try {
                if (isGlobal) {
                    finished = branch.call("SELECT pactum.finish(?)", finished);
                }
                mayHaveCommitted = index == 0 && !hasCaller;
                branch.commit();
            } catch (SQLException error) {
                if (!mayHaveCommitted || !Errors.isLostAnswer(error)) {
                    throw fail(error);
                }
                recover(error);
            }
        }
        outsiders.commitOthers();
    }

    private void refuseLostWork() {
        for (var branch : opened()) {
            // After an error that the application has caught, the driver would roll back and report a commit.
            var mayHaveWritten = branch.writes > 0 || branch.isShared && steps > 1 && !definition.isReadOnly();
            if (mayHaveWritten && branch.hasFailed() && !(isGlobal && used.contains(branch))) {
                throw fail(new SQLException("a statement has failed, and its error was caught", "25P02"));
            }
        }
    }

    /** Finds out the outcome after the answer to COMMIT was lost. Returns only if the transaction has committed. */
    private void recover(SQLException lost) {
        if (!isGlobal) {
            throw new TransactionSystemException("The answer to COMMIT was lost", lost);
        }

        used.forEach(Branch::release);
        var pools = Stream.concat(used.stream(), branches.stream()).distinct().map(branch -> branch.pool).toList();
        var outcome = Outcomes.ask(pools, finished, !Errors.hasState(lost, "08007"));
        if (outcome.equals("aborted")) {
            throw Errors.conflict("The transaction has aborted, because its connection was lost during COMMIT");
        }
        if (!outcome.equals("committed")) {
            throw new OutcomeUnknownException(finished, lost);
        }
    }

    /** Marks the transaction as over, and rolls back the branches that have not committed. */
    void end() {
        isOver = true;
        branches.forEach(Branch::end);
    }
}
