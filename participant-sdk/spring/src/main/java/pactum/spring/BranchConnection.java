package pactum.spring;

import java.lang.reflect.InvocationHandler;
import java.lang.reflect.InvocationTargetException;
import java.lang.reflect.Method;
import java.lang.reflect.Proxy;
import java.sql.Connection;
import java.sql.SQLException;
import java.sql.Statement;
import java.util.concurrent.atomic.AtomicBoolean;
import org.jspecify.annotations.Nullable;
import org.springframework.transaction.support.DefaultTransactionDefinition;

/**
 * The proxy that Spring and Hibernate get instead of a real connection. At its first use, it opens the transaction's
 * real connection to the database (the branch). It tells the Transaction before and after each statement.
 */
final class BranchConnection implements InvocationHandler {
    /** How many statements have gone through this connection. */
    int steps;

    private final Thread owner = Thread.currentThread();
    private final Resources resources;
    private final Transaction transaction;
    private final Branch branch;

    /** What its user has chosen with setSchema. Null stands for the schema of the pool. */
    private @Nullable String schema;

    BranchConnection(Resources resources, Branch branch) {
        this.resources = resources;
        this.transaction = resources.transaction;
        this.branch = branch;
    }

    static Connection of(Resources resources, Branch branch) {
        return proxy(Connection.class, new BranchConnection(resources, branch));
    }

    /** Counts the transaction's statements and calls that have not gone through this connection. */
    int stepsOfOthers() {
        return transaction.steps + transaction.enlisted.size() - steps;
    }

    @Override
    public @Nullable Object invoke(Object self, Method method, Object[] arguments) throws Throwable {
        return switch (method.getName()) {
            case "equals" -> self == arguments[0];
            case "hashCode" -> hashCode();
            case "toString" -> "Pactum's connection to " + branch.pool;
            case "isClosed" -> resources.isClosed;
            case "getAutoCommit" -> false;
            case "close" -> null;
            case "isWrapperFor" -> arguments[0] == BranchConnection.class
                    || (boolean) forward(open(), method, arguments);
            case "getWarnings", "clearWarnings" -> branch.isConnected()
                    ? forward(branch.connection(), method, arguments) : null;
            case "setAutoCommit" -> arguments[0].equals(true) && !resources.isClosing ? refuse(method) : null;
            case "commit" -> resources.continueCommit() ? null : refuse(method);
            case "rollback" -> {
                if (arguments != null) {
                    branch.schemas.forget();
                    yield execute(open(), method, arguments);
                }
                transaction.fail("one of its connections was rolled back");
                yield null;
            }
            case "setSchema" -> {
                schema = (String) arguments[0];
                yield null;
            }
            // Hibernate asks only to restore the schema later, which is no reason to connect.
            case "getSchema" -> resources.isLending ? schema : forward(inSchema(open()), method, arguments);
            case "setSavepoint", "releaseSavepoint" -> execute(open(), method, arguments);
            case "unwrap" -> ((Class<?>) arguments[0]).isInstance(self) ? self
                    : execute(inSchema(open()), method, arguments);
            default -> {
                var result = forward(inSchema(open()), method, arguments);
                yield result instanceof Statement statement ? watch(statement, method.getReturnType(), self) : result;
            }
        };
    }

    private Object watch(Statement statement, Class<?> type, Object connection) {
        var isInTransaction = !transaction.isOver;
        var isCounted = new AtomicBoolean();
        return proxy(type, (self, method, arguments) -> switch (method.getName()) {
            case "equals" -> self == arguments[0];
            case "getConnection" -> connection;
            case "execute", "executeQuery", "executeUpdate", "executeLargeUpdate", "executeBatch",
                    "executeLargeBatch" -> {
                checkAccess(resources.isClosed || isInTransaction && transaction.isOver);
                branch.hasHiddenWork |= statement.getFetchSize() > 0;
                checkStatement(method);
                inSchema(branch.connection());
                var result = execute(statement, method, arguments);
                isCounted.set(!method.getName().equals("executeQuery") && !transaction.definition.isReadOnly());
                branch.writes += isCounted.get() ? 1 : 0;
                yield result;
            }
            case "getResultSet" -> {
                if (isCounted.getAndSet(false)) {
                    branch.writes--;
                }
                yield forward(statement, method, arguments);
            }
            default -> forward(statement, method, arguments);
        });
    }

    private void checkStatement(Method method) throws SQLException {
        if (transaction.isOver) {
            return;
        }
        // At the commit, Hibernate writes entities to where they came from, whatever the key is by then.
        if (resources.uncommitted == null && Routes.hasMoved(branch)) {
            throw transaction.fail(branch.pool + " has changed its key, but the transaction's connection leads to the "
                    + "database of the earlier one. Give each database a DataSource bean of its own, or use "
                    + "REQUIRES_NEW");
        }
        // Only PostgreSQL can make a part of a transaction read-only.
        if (!branch.isPostgres() && transaction.isReadOnlyNow() && method.getName().matches(".*(Update|Batch)")) {
            throw new SQLException("A read-only method cannot write", "25006");
        }
    }

    private Connection inSchema(Connection connection) throws SQLException {
        branch.schemas.select(schema);
        return connection;
    }

    private Connection open() throws SQLException {
        checkAccess(resources.isClosed);
        if (!transaction.isOver) {
            transaction.open(branch);
        } else if (branch.isKept && !resources.isClosing && !(resources.hasCommitted && branch.isConnected())) {
            throw new SQLException("The session has lost its tenant together with its transaction", "25000");
        } else if (!branch.isConnected()) {
            // The transaction is over, but an after-commit listener may still load lazy associations of its entities.
            // Use a read-only connection for that.
            var readOnly = new DefaultTransactionDefinition();
            readOnly.setReadOnly(true);
            branch.connect();
            branch.begin(readOnly, false);
        }
        return branch.connection();
    }

    private void checkAccess(boolean hasEnded) throws SQLException {
        if (Thread.currentThread() != owner) {
            throw transaction.fail("another thread has used one of its connections");
        }
        if (hasEnded) {
            throw new SQLException("The transaction of this connection has ended", "25000");
        }
    }

    private @Nullable Object execute(Object target, Method method, Object[] arguments) throws Throwable {
        if (transaction.isOver) {
            return forward(target, method, arguments);
        }

        branch.hasHiddenWork |= method.getName().equals("unwrap");
        transaction.beforeStatement(branch);
        transaction.steps++;
        steps++;
        try {
            return forward(target, method, arguments);
        } catch (SQLException sent) {
            var error = branch.isMysql ? Mysql.withState(sent) : sent;
            if (Errors.isConflict(error)) {
                transaction.conflict = error;
                transaction.hasLostWork |= branch.isMysql;
            }
            throw error;
        } finally {
            transaction.afterStatement(branch);
        }
    }

    private Object refuse(Method method) {
        throw transaction.fail("only the transaction manager may call " + method.getName()
                + ". If the connection is from getConnection(), see the property " + Settings.GET_CONNECTION);
    }

    static @Nullable Object forward(Object target, Method method, Object[] arguments) throws Throwable {
        try {
            return method.invoke(target, arguments);
        } catch (InvocationTargetException error) {
            throw error.getCause();
        }
    }

    static <T> T proxy(Class<T> type, InvocationHandler handler) {
        return type.cast(Proxy.newProxyInstance(Branch.class.getClassLoader(), new Class<?>[] {type}, handler));
    }
}
