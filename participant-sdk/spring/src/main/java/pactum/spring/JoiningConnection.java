package pactum.spring;

import java.lang.reflect.InvocationHandler;
import java.lang.reflect.Method;
import java.sql.Connection;
import java.sql.SQLException;
import java.sql.Statement;
import java.util.concurrent.atomic.AtomicBoolean;
import javax.sql.DataSource;
import org.apache.commons.logging.Log;
import org.apache.commons.logging.LogFactory;
import org.jspecify.annotations.Nullable;

/**
 * What a DataSource bean's getConnection returns during a transaction. Its statements belong to that transaction.
 *
 * <p>Code that first begins a transaction of its own gets a real connection instead. Generators of ids and locks for
 * schedulers do that, and are correct only if their commit is final.
 */
final class JoiningConnection implements InvocationHandler {
    private static final Log LOG = LogFactory.getLog(JoiningConnection.class);
    private static final AtomicBoolean HAS_WARNED = new AtomicBoolean();

    private final Resources resources;
    private final Connection shared;
    private final DataSource pool;
    private @Nullable Connection own;
    private boolean hasJoined;
    private boolean isAutoCommit = true;
    private boolean isClosed;

    private JoiningConnection(Resources resources, Connection shared, DataSource pool) {
        this.resources = resources;
        this.shared = shared;
        this.pool = pool;
    }

    static Connection of(Resources resources, Connection shared, DataSource pool) {
        return BranchConnection.proxy(Connection.class, new JoiningConnection(resources, shared, pool));
    }

    @Override
    public @Nullable Object invoke(Object self, Method method, Object[] arguments) throws Throwable {
        var name = method.getName();
        if (method.getDeclaringClass() == Object.class) {
            return name.equals("equals") ? self == arguments[0] : method.invoke(this);
        }
        if (name.equals("isWrapperFor") && arguments[0] == JoiningConnection.class) {
            return own == null;
        }
        if (own == null && (name.equals("close") || name.equals("isClosed"))) {
            isClosed |= name.equals("close");
            return isClosed;
        }
        if (isClosed) {
            throw new SQLException("The connection is closed", "08003");
        }

        if (own == null && needsOwn(name, arguments)) {
            JoiningDataSources.with(DataSource::getConnection, () -> own = pool.getConnection());
        }
        return own == null ? join(method, arguments) : BranchConnection.forward(own, method, arguments);
    }

    private boolean needsOwn(String method, Object[] arguments) {
        if (Resources.current() != resources) {
            return !hasJoined || isAutoCommit && resources.transaction.isOver;
        }

        var beginsOwn = !hasJoined && (method.equals("setTransactionIsolation")
                || method.equals("setAutoCommit") && arguments[0].equals(false));
        if (beginsOwn && !HAS_WARNED.getAndSet(true)) {
            LOG.warn("A connection of " + pool + " has begun its own transaction inside Pactum's, so it commits alone. "
                    + "To make its work take part, leave the transaction to @Transactional.");
        }
        return beginsOwn;
    }

    private @Nullable Object join(Method method, Object[] arguments) throws Throwable {
        return switch (method.getName()) {
            case "getAutoCommit" -> isAutoCommit;
            case "setAutoCommit" -> isAutoCommit = (Boolean) arguments[0];
            case "commit", "setReadOnly" -> null;
            default -> {
                var result = BranchConnection.forward(shared, method, arguments);
                hasJoined |= result instanceof Statement;
                yield result;
            }
        };
    }
}
