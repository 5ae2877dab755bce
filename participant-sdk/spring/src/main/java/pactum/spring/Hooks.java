package pactum.spring;

import java.util.HashSet;
import java.util.List;
import java.util.Set;
import javax.sql.DataSource;
import org.apache.commons.logging.Log;
import org.apache.commons.logging.LogFactory;
import org.springframework.jdbc.datasource.ConnectionHolder;
import org.springframework.transaction.support.TransactionSynchronization;
import org.springframework.transaction.support.TransactionSynchronizationManager;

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

    static void logFailure(Runnable hook) {
        try {
            hook.run();
        } catch (RuntimeException error) {
            LOG.error("A hook has failed after the end of its transaction", error);
        }
    }

    boolean exist() {
        return all().stream().anyMatch(hook -> hook != this);
    }

    /**
     * Marks all hooks except those in {@code older} as undone, because the work that registered them was rolled back to
     * a savepoint. An undone hook is told of a rollback even if the transaction commits.
     */
    void undoAllExcept(List<TransactionSynchronization> older) {
        all().stream().filter(hook -> !older.contains(hook)).forEach(undone::add);
    }

    /**
     * Wraps all hooks so that their exceptions after the commit are only logged. Otherwise the commit would look as if
     * it had failed, and the application might repeat the work.
     */
    void protect() {
        var hooks = all();
        TransactionSynchronizationManager.clearSynchronization();
        TransactionSynchronizationManager.initSynchronization();
        for (var hook : hooks) {
            TransactionSynchronizationManager.registerSynchronization(new Protected(hook, undone.contains(hook)));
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
            if (isDatabase && !resources.holders.containsValue(TransactionSynchronizationManager.getResource(owner))) {
                var problem = "Pactum does not manage " + key + ", so work there may have committed alone. "
                        + "Use a DataSource bean or a shared EntityManager, or the propagation NOT_SUPPORTED.";
                LOG.error(problem);
                resources.transaction.fail(problem);
            }
        });
    }

    private record Protected(TransactionSynchronization hook, boolean isUndone) implements TransactionSynchronization {
        @Override
        public void afterCommit() {
            if (!isUndone) {
                logFailure(hook::afterCommit);
            }
        }

        @Override
        public void afterCompletion(int status) {
            hook.afterCompletion(isUndone ? STATUS_ROLLED_BACK : status);
        }
    }
}
