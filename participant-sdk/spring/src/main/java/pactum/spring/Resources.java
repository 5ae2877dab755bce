package pactum.spring;

import java.sql.Connection;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.Iterator;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import javax.sql.DataSource;
import org.apache.commons.logging.Log;
import org.apache.commons.logging.LogFactory;
import org.jspecify.annotations.Nullable;
import org.springframework.core.InfrastructureProxy;
import org.springframework.jdbc.datasource.ConnectionHolder;
import org.springframework.jdbc.datasource.TransactionAwareDataSourceProxy;
import org.springframework.transaction.IllegalTransactionStateException;
import org.springframework.transaction.TransactionDefinition;
import org.springframework.transaction.TransactionSystemException;
import org.springframework.transaction.TransactionTimedOutException;
import org.springframework.transaction.support.ResourceHolderSupport;
import org.springframework.transaction.support.TransactionSynchronizationManager;

/** The connections and persistence contexts that a transaction binds to its thread, where Spring looks for them. */
final class Resources {
    private static final Log LOG = LogFactory.getLog(Resources.class);

    final Transaction transaction;
    final List<Entities> contexts = new ArrayList<>();
    final Map<Object, ResourceHolderSupport> holders = new HashMap<>();
    final Hooks hooks = new Hooks(this);
    final Savepoints savepoints;
    final ServiceMethods methods;

    /** Whether a session is taking its connection, and whether the sessions are giving theirs back. */
    boolean isLending;
    boolean isClosing;
    boolean isClosed;
    boolean hasCommitted;

    /** It is null until the commit begins. */
    @Nullable Iterator<Entities> uncommitted;
    private @Nullable RuntimeException commitError;

    /** The connections of the holders that no session shares yet. */
    private final Map<Branch, Connection> unlent = new HashMap<>();

    Resources(Transaction transaction, List<JpaUnit> units) {
        this.transaction = transaction;
        savepoints = new Savepoints(this);
        methods = new ServiceMethods(this);

        for (var branch : transaction.branches) {
            var connection = BranchConnection.of(this, branch);
            unlent.put(branch, connection);
            add(branch.pool, new ConnectionHolder(connection, true));
        }
        for (var unit : units) {
            var context = new JpaContext(unit, this);
            contexts.add(context);
            add(unit.factory, context.newHolder());
        }
    }

    /** As in plain Spring, JdbcTemplate shares the connection of a session, and so its tenant. */
    Connection connectionForSession(Branch branch) {
        return Objects.requireNonNullElseGet(unlent.remove(branch), () -> BranchConnection.of(this, branch));
    }

    static @Nullable Resources current() {
        return (Resources) TransactionSynchronizationManager.getResource(Resources.class);
    }

    static DataSource poolOf(DataSource source) {
        if (source instanceof InfrastructureProxy proxy && proxy.getWrappedObject() instanceof DataSource pool) {
            return pool;
        }
        return source instanceof TransactionAwareDataSourceProxy proxy ? poolOf(proxy.getTargetDataSource()) : source;
    }

    /** Returns the pool of a DataSource or an EntityManagerFactory, and null for anything else. */
    static @Nullable DataSource poolBehind(@Nullable Object resource) {
        var source = resource instanceof DataSource own ? own : Engine.HAS_JPA ? JpaUnit.sourceOf(resource) : null;
        return source == null ? null : poolOf(source);
    }

    private void add(Object key, ResourceHolderSupport holder) {
        if (TransactionSynchronizationManager.hasResource(key)) {
            close();
            throw new IllegalTransactionStateException(key + " is already in use on this thread. Remove other "
                    + "transaction managers.");
        }

        holder.setSynchronizedWithTransaction(true);
        if (transaction.definition.getTimeout() != TransactionDefinition.TIMEOUT_DEFAULT) {
            holder.setTimeoutInSeconds(transaction.definition.getTimeout());
        }

        // Count this object as a user of Spring's resource holder, because a ConnectionHolder drops its connection when
        // it has no user.
        holder.requested();
        holders.put(key, holder);
    }

    void bind() {
        TransactionSynchronizationManager.bindResource(Resources.class, this);
        holders.forEach(TransactionSynchronizationManager::bindResource);
    }

    void unbind() {
        TransactionSynchronizationManager.unbindResource(Resources.class);
        holders.keySet().forEach(TransactionSynchronizationManager::unbindResource);
    }

    boolean isRollbackOnly() {
        return holders.values().stream().anyMatch(ResourceHolderSupport::isRollbackOnly)
                || contexts.stream().anyMatch(Entities::isRollbackOnly);
    }

    /**
     * Commits all persistence contexts and the transaction.
     *
     * <p>Hibernate's commit flushes, calls Connection.commit, and then updates its cache and calls its listeners. So
     * the commits are nested: each context commits inside the previous context's Connection.commit, and the databases
     * commit inside the last one. That puts all flushes before the real commit, and all cache updates and listeners
     * after it.
     */
    void commit() {
        try {
            transaction.check();
            uncommitted = contexts.iterator();
            if (contexts.size() > 1) {
                // Flush all contexts first, because an entity callback in one unit may change an entity of another
                // unit.
                contexts.forEach(Entities::flush);
            }
            continueCommit();
        } catch (TransactionTimedOutException error) {
            // Replace the timeout by an exception that means a rollback. For a timeout, Spring would report
            // STATUS_UNKNOWN to the synchronizations, although nothing has committed.
            throw new TransactionAbortedException("its timeout has passed", error);
        } catch (OutcomeUnknownException | TransactionSystemException error) {
            contexts.forEach(Entities::evictCache);
            throw error;
        } finally {
            rollBack();
        }
        hooks.protect();
    }

    /**
     * Commits the next persistence context, or the databases after the last context. Returns false if {@link #commit}
     * is not running.
     */
    boolean continueCommit() {
        if (uncommitted == null || transaction.isOver) {
            return false;
        }

        try {
            if (uncommitted.hasNext()) {
                uncommitted.next().commit();
            } else {
                commitDatabases();
            }
            if (!hasCommitted) {
                throw transaction.fail("Hibernate has rolled back");
            }
        } catch (RuntimeException error) {
            if (!hasCommitted) {
                // Rethrow the original error, because each enclosing context's commit wraps it in another exception.
                commitError = Objects.requireNonNullElse(commitError, error);
                throw commitError;
            }
            LOG.error("A listener of Hibernate has failed after the commit", error);
        }
        return true;
    }

    private void commitDatabases() {
        hooks.refuseUnmanagedWork();
        if (transaction.isJoined && (hooks.needOutcome() || contexts.stream().anyMatch(Entities::needsOutcome))) {
            transaction.fail("a called service never learns the outcome, so it cannot have after-commit "
                    + "hooks, post-commit listeners or a second-level cache");
        }
        if (isRollbackOnly()) {
            transaction.fail("it was marked as rollback-only");
        }

        transaction.commit();
        hasCommitted = true;
        end();
    }

    /** Rolls back the connections and persistence contexts that have not committed. */
    void rollBack() {
        end();
        for (var context : contexts) {
            try {
                context.rollBack();
            } catch (RuntimeException error) {
                LOG.error("A hook has failed after the end of its transaction", error);
            }
        }
    }

    /**
     * Ends the transaction and unbinds it from the thread, so that work in after-commit listeners gets a transaction of
     * its own.
     */
    private void end() {
        transaction.end();
        if (current() == this) {
            unbind();
            TransactionSynchronizationManager.setActualTransactionActive(false);
        }
    }

    void close() {
        end();
        isClosing = true;
        try {
            contexts.forEach(context -> context.close(hasCommitted));
        } finally {
            transaction.branches.forEach(Branch::release);
            isClosed = true;
        }
    }
}
