package pactum.spring;

import java.sql.SQLException;
import java.util.HashSet;
import java.util.List;
import java.util.Set;
import javax.sql.DataSource;
import org.apache.commons.logging.Log;
import org.apache.commons.logging.LogFactory;
import org.postgresql.PGConnection;
import org.springframework.jdbc.datasource.ConnectionHolder;
import org.springframework.transaction.support.TransactionSynchronization;
import org.springframework.transaction.support.TransactionSynchronizationManager;
import org.springframework.util.ClassUtils;

/** Manages a transaction's hooks: its Spring synchronizations, which include transactional event listeners. */
final class Hooks implements TransactionSynchronization {
    private static final Log LOG = LogFactory.getLog(Hooks.class);

    private final Resources resources;
    private final Set<TransactionSynchronization> undone = new HashSet<>();

    Hooks(Resources resources) {
        this.resources = resources;
    }

    static List<TransactionSynchronization> all() {
        return TransactionSynchronizationManager.getSynchronizations();
    }

    /**
     * Whether a hook acts on the outcome. One that can be suspended only looks after a resource of the thread, as that
     * of MyBatis does, and its afterCompletion cleans up.
     */
    boolean needOutcome() {
        return all().stream().anyMatch(hook -> overrides(hook, "afterCommit")
                || overrides(hook, "afterCompletion", int.class) && !overrides(hook, "suspend"));
    }

    private static boolean overrides(TransactionSynchronization hook, String name, Class<?>... parameters) {
        var method = ClassUtils.getMethod(hook.getClass(), name, parameters);
        return method.getDeclaringClass() != TransactionSynchronization.class;
    }

    /**
     * Marks all hooks except those in {@code older} as undone, because the work that registered them was rolled back to
     * a savepoint. An undone hook is told of a rollback even if the transaction commits.
     */
    void undoAllExcept(List<TransactionSynchronization> older) {
        all().stream().filter(hook -> !older.contains(hook)).forEach(undone::add);
    }

    /** Wraps all hooks after the commit, so that each learns the outcome of its own work. */
    void protect() {
        var hooks = all();
        TransactionSynchronizationManager.clearSynchronization();
        TransactionSynchronizationManager.initSynchronization();
        for (var hook : hooks) {
            var outcome = resources.transaction.isJoined ? STATUS_UNKNOWN : STATUS_COMMITTED;
            TransactionSynchronizationManager.registerSynchronization(
                    new Protected(hook, undone.contains(hook) ? STATUS_ROLLED_BACK : outcome));
        }
    }

    /**
     * Orders this synchronization before Spring's own. Those unbind the resource holders that refuseUnmanagedWork looks
     * for.
     */
    @Override
    public int getOrder() {
        return HIGHEST_PRECEDENCE;
    }

    @Override
    public void beforeCompletion() {
        refuseUnmanagedWork();
    }

    @Override
    public void suspend() {
        refuseUnmanagedWork();
    }

    /**
     * Fails the transaction if it has used a database that Pactum does not manage. Spring binds a holder for each
     * DataSource and EntityManagerFactory that is used during a transaction, so any unknown holder shows such use.
     */
    void refuseUnmanagedWork() {
        if (resources.transaction.isOver) {
            return;
        }

        TransactionSynchronizationManager.getResourceMap().forEach((key, holder) -> {
            var isDatabase = holder instanceof ConnectionHolder || Engine.HAS_JPA && JpaUnit.isResource(key, holder);
            var owner = key instanceof DataSource source ? Resources.poolOf(source) : key;
            if (isDatabase && !resources.holders.containsValue(TransactionSynchronizationManager.getResource(owner))
                    && !resources.transaction.settings.isIndependent(key) && !isHarmless(holder)) {
                var problem = "Pactum does not manage " + key + ", so work there may have committed alone. "
                        + "Use a DataSource bean or a shared EntityManager, or the propagation NOT_SUPPORTED.";
                LOG.error(problem);
                resources.transaction.fail(problem);
            }
        });
    }

    /** Whether a connection has joined through a bean that it wraps, or cannot write, as on a standby server. */
    private static boolean isHarmless(Object holder) {
        if (!(holder instanceof ConnectionHolder jdbc) || jdbc.getConnectionHandle() == null) {
            return false;
        }
        try {
            var connection = jdbc.getConnection();
            return connection.isWrapperFor(BranchConnection.class)
                    || "on".equals(connection.unwrap(PGConnection.class).getParameterStatus("in_hot_standby"));
        } catch (SQLException notPostgres) {
            return false;
        }
    }

    private record Protected(TransactionSynchronization hook, int outcome) implements TransactionSynchronization {
        @Override
        public void afterCommit() {
            try {
                if (outcome == STATUS_COMMITTED) {
                    hook.afterCommit();
                }
            } catch (RuntimeException error) {
                throw Errors.invitesRetry(error) ? new AfterCommitException(error) : error;
            }
        }

        @Override
        public void afterCompletion(int status) {
            hook.afterCompletion(outcome);
        }
    }
}
