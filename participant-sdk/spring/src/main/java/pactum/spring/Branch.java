package pactum.spring;

import java.sql.Connection;
import java.sql.SQLException;
import java.util.Map;
import java.util.Objects;
import java.util.concurrent.ConcurrentHashMap;
import javax.sql.DataSource;
import org.apache.commons.logging.Log;
import org.apache.commons.logging.LogFactory;
import org.jspecify.annotations.Nullable;
import org.postgresql.core.BaseConnection;
import org.postgresql.core.TransactionState;
import org.springframework.jdbc.datasource.DataSourceUtils;
import org.springframework.transaction.TransactionDefinition;
import org.springframework.util.ClassUtils;

/** A transaction's connection to one database. The connection is taken from the pool when it is first used. */
final class Branch {
    private static final Log LOG = LogFactory.getLog(Branch.class);

    private static final boolean HAS_HIKARI =
            ClassUtils.isPresent("com.zaxxer.hikari.HikariDataSource", Branch.class.getClassLoader());

    /** The gateway answers this itself. A server without a gateway refuses it. */
    private static final String PROBE = "SELECT pactum.catch_up('')";

    /** For each JDBC URL, whether it leads to a gateway. The key is not the pool, since that may route to several. */
    private static final Map<String, Boolean> GATEWAYS = new ConcurrentHashMap<>();

    final DataSource pool;

    /**
     * Counts the statements whose rows the application has not asked for. Other statements may write too, so this
     * serves only to refuse work.
     */
    int writes;

    Schemas schemas = new Schemas(this);
    Login login = Login.OF_POOL;

    /** Whether the connection stays after the transaction, because Hibernate's provider must still clean it up. */
    boolean isKept;

    /** Whether code that calls getConnection itself has used this branch. */
    boolean isShared;

    /** Where the pool led when the branch connected, if it is a routing DataSource. */
    @Nullable DataSource route;

    /**
     * Whether the transaction has used another database or service since this branch last called pactum.turn(). If so,
     * the branch must call it again before its next statement. The call waits until this database shows all commits
     * that the transaction may have seen elsewhere.
     */
    boolean needsTurn;

    /**
     * Whether this branch can take locks without Pactum seeing a statement. That is possible once the application has
     * opened a cursor or unwrapped the driver's connection.
     */
    boolean hasHiddenWork;

    /** Whether the connection leads to MySQL or MariaDB behind a gateway. {@link #isAtGateway} finds that out. */
    boolean isMysql;

    /** Whether a gateway may have a branch on that connection, which then needs a call to end. */
    private boolean needsEndingCall;

    private @Nullable Seat seat;
    private @Nullable Connection connection;
    private @Nullable BaseConnection driver;
    private @Nullable Integer previousIsolation;
    private boolean previousAutoCommit;
    private boolean isReadOnly;

    Branch(DataSource pool) {
        this.pool = pool;
    }

    boolean isConnected() {
        return connection != null;
    }

    Connection connection() {
        return Objects.requireNonNull(connection);
    }

    void connect() throws SQLException {
        release();
        route = Routes.current(pool);
        seat = HAS_HIKARI ? Seat.in(pool) : null;
        // The pool may wrap another bean, which must not answer with this transaction's connection.
        JoiningDataSources.with(Login::connect, () -> {
            connection = seat == null ? login.connect(pool) : seat.connect(pool, login);
            previousAutoCommit = connection.getAutoCommit();
            driver = connection.isWrapperFor(BaseConnection.class) ? connection.unwrap(BaseConnection.class) : null;
        });
    }

    /** Whether the connection leads to a gateway. Call this before {@link #begin}. */
    boolean isAtGateway() throws SQLException {
        isMysql = driver == null && Mysql.isBehind(connection());
        if (driver == null && !isMysql) {
            return false;
        }

        var url = (isMysql ? connection() : driver).getMetaData().getURL();
        if (!GATEWAYS.containsKey(url)) {
            try {
                // At PostgreSQL, an error would spoil the transaction.
                if (!isMysql) {
                    connection().setAutoCommit(true);
                }
                execute(PROBE);
                GATEWAYS.put(url, true);
            } catch (SQLException error) {
                if (isMysql ? Errors.hasState(error, "08", "57") : !Errors.hasState(error, "3F", "42")) {
                    throw error;
                }
                GATEWAYS.put(url, false);
            }
        }
        isMysql &= GATEWAYS.get(url);
        return GATEWAYS.get(url);
    }

    boolean isPostgres() {
        return driver != null;
    }

    /** Whether the branch may have written. Only PostgreSQL can prove that it has not. */
    boolean hasWritten() throws SQLException {
        if (driver == null) {
            return !isReadOnly;
        }
        return hasFailed() ? writes > 0 : call("SELECT txid_current_if_assigned()") != null;
    }

    void begin(TransactionDefinition definition, boolean entersNext) throws SQLException {
        isReadOnly = definition.isReadOnly();
        previousIsolation = DataSourceUtils.prepareConnectionForTransaction(connection(), definition);

        // Send BEGIN now, so that a dead connection is found while it can still be replaced. The driver would delay
        // BEGIN until the application's first statement.
        if (driver != null && !entersNext) {
            connection().setAutoCommit(true);
            execute(isReadOnly ? "BEGIN READ ONLY" : "BEGIN");
        }
        connection().setAutoCommit(false);
        if (isMysql && entersNext && isReadOnly) {
            execute("SET TRANSACTION READ ONLY");
        } else if (isMysql && !entersNext && !previousAutoCommit) {
            // Nothing has been sent yet that would find a dead connection.
            execute(PROBE);
        }
    }

    boolean hasFailed() {
        return driver != null && driver.getTransactionState() == TransactionState.FAILED;
    }

    boolean hasEnded() {
        return driver != null && driver.getTransactionState() == TransactionState.IDLE;
    }

    String enter(String options) throws SQLException {
        needsEndingCall = isMysql;
        try {
            return call("SELECT pactum.enter(?)", options);
        } catch (SQLException error) {
            if (Errors.hasState(error, "3F000", "42883")) {
                throw new SQLException(pool + " must connect to a Pactum gateway that has pactum.enter", error);
            }
            if (isMysql && Errors.hasState(error, "25001")) {
                throw new TransactionAbortedException(Mysql.NOT_DECLARED, error);
            }
            throw error;
        }
    }

    void commit() throws SQLException {
        if (needsEndingCall) {
            execute("SELECT pactum.commit()");
            needsEndingCall = false;
        } else {
            connection().commit();
        }
    }

    String call(String sql, String... arguments) throws SQLException {
        if (isMysql) {
            return query(connection(), Mysql.asText(sql, arguments[0]));
        }
        try (var statement = connection().prepareStatement(sql)) {
            for (int index = 0; index < arguments.length; index++) {
                statement.setString(index + 1, arguments[index]);
            }
            var rows = statement.executeQuery();
            rows.next();
            return rows.getString(1);
        }
    }

    static String query(Connection connection, String sql) throws SQLException {
        try (var statement = connection.createStatement()) {
            var rows = statement.executeQuery(sql);
            rows.next();
            return rows.getString(1);
        }
    }

    void execute(String sql) throws SQLException {
        try (var statement = connection().createStatement()) {
            statement.execute(sql);
        }
    }

    /** Rolls back what has not committed. The connection returns to its pool, unless it is kept. */
    void end() {
        if (!isKept || connection == null) {
            release();
            return;
        }
        try {
            reset(connection);
        } catch (SQLException _) {
            release();
        }
    }

    private void reset(Connection used) throws SQLException {
        if (needsEndingCall) {
            execute("SELECT pactum.roll_back()");
            needsEndingCall = false;
        } else if (!used.getAutoCommit()) {
            used.rollback();
        }
        schemas.restore();
        used.setAutoCommit(previousAutoCommit);
        DataSourceUtils.resetConnectionAfterTransaction(used, previousIsolation, isReadOnly);
    }

    /** Rolls back what has not committed, and returns the connection to its pool. */
    void release() {
        try (var used = connection) {
            if (used == null) {
                return;
            }
            try {
                reset(used);
            } catch (SQLException error) {
                // The rollback has failed. Close the connection, so that its next user does not inherit this
                // transaction.
                used.abort(Runnable::run);
                throw error;
            }
        } catch (SQLException error) {
            LOG.debug("Discarded a broken connection", error);
        } finally {
            if (seat != null) {
                seat.release(connection);
                seat = null;
            }
            connection = null;
            needsEndingCall = false;
            schemas = new Schemas(this);
        }
    }
}
