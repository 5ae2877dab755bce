package pactum.spring;

import java.lang.reflect.InvocationHandler;
import java.lang.reflect.Method;
import java.sql.Connection;
import java.sql.SQLException;
import java.sql.Savepoint;
import java.sql.Statement;
import javax.sql.DataSource;
import org.jspecify.annotations.Nullable;
import pactum.spring.Settings.Meaning;

/**
 * What a DataSource bean's getConnection returns during a transaction. Its statements belong to that transaction.
 *
 * <p>A transaction that the code begins on it becomes a savepoint, if the application has chosen that.
 */
final class JoiningConnection implements InvocationHandler {

    private final Resources resources;
    private final Branch branch;
    private final BranchConnection handler;
    private final Connection shared;
    private final DataSource pool;
    private @Nullable Connection own;
    private @Nullable Savepoint savepoint;
    private int stepsOfOthers;
    private int stepsAtSavepoint;
    private boolean hasJoined;
    private boolean isAutoCommit = true;
    private boolean isClosed;

    private JoiningConnection(Resources resources, Branch branch, DataSource pool) {
        this.resources = resources;
        this.branch = branch;
        this.pool = pool;
        handler = new BranchConnection(resources, branch);
        shared = BranchConnection.proxy(Connection.class, handler);
    }

    static Connection of(Resources resources, Branch branch, DataSource pool) throws SQLException {
        var route = Routes.current(pool);
        if (route != null) {
            resources.transaction.open(branch);
            if (route != branch.route) {
                // A target that is a bean joins by itself.
                if (!(route instanceof JoiningDataSources.Wrapper)) {
                    throw resources.transaction.fail(
                            pool + " has changed its target in a transaction. A target that is no bean commits alone");
                }
                return pool.getConnection();
            }
        }
        branch.isShared = true;
        return resources.transaction.settings.meaning() == Meaning.JOIN ? BranchConnection.of(resources, branch)
                : BranchConnection.proxy(Connection.class, new JoiningConnection(resources, branch, pool));
    }

    @Override
    public @Nullable Object invoke(Object self, Method method, Object[] arguments) throws Throwable {
        var name = method.getName();
        if (method.getDeclaringClass() == Object.class) {
            return name.equals("equals") ? self == arguments[0] : method.invoke(this);
        }
        if (name.equals("isWrapperFor") && arguments[0] == BranchConnection.class) {
            return own == null;
        }
        if (own == null && (name.equals("close") || name.equals("isClosed"))) {
            if (name.equals("close") && !isClosed) {
                isClosed = true;
                rollBack();
            }
            return isClosed;
        }
        if (isClosed) {
            throw new SQLException("The connection is closed", "08003");
        }

        if (own == null && needsOwn()) {
            JoiningDataSources.with(Login::connect, () -> own = pool.getConnection());
        }
        return own == null ? join(method, arguments) : BranchConnection.forward(own, method, arguments);
    }

    /** Whether the connection is used outside of its transaction, and so needs a real one of the pool. */
    private boolean needsOwn() {
        return Resources.current() != resources && (!hasJoined || isAutoCommit && resources.transaction.isOver);
    }

    /** Keeps the work so far, and begins the next transaction unless auto-commit is on. */
    private void commit() throws SQLException {
        // RELEASE would also remove the later savepoints of others.
        if (isAlone()) {
            shared.releaseSavepoint(savepoint);
        }
        savepoint = isAutoCommit ? null : shared.setSavepoint();
        stepsOfOthers = handler.stepsOfOthers();
        stepsAtSavepoint = handler.steps;
    }

    /** Undoes the work since the last commit. If others have worked meanwhile, the whole transaction aborts. */
    private void rollBack() throws SQLException {
        if (savepoint == null || resources.transaction.isOver || handler.steps == stepsAtSavepoint) {
            return;
        }
        if (isAlone()) {
            shared.rollback(savepoint);
            stepsAtSavepoint = handler.steps;
        } else {
            shared.rollback();
        }
    }

    private boolean isAlone() {
        return savepoint != null && stepsOfOthers == handler.stepsOfOthers();
    }

    private @Nullable Object join(Method method, Object[] arguments) throws Throwable {
        if (method.getName().equals("rollback") && arguments == null && !isAutoCommit) {
            rollBack();
            return null;
        }

        return switch (method.getName()) {
            case "getAutoCommit" -> isAutoCommit;
            case "setAutoCommit" -> {
                if (!arguments[0].equals(isAutoCommit)) {
                    isAutoCommit = !isAutoCommit;
                    hasJoined = true;
                    commit();
                }
                yield null;
            }
            case "commit" -> {
                commit();
                yield null;
            }
            case "setReadOnly" -> null;
            default -> {
                var result = BranchConnection.forward(shared, method, arguments);
                hasJoined |= result instanceof Statement;
                yield result;
            }
        };
    }
}
