package pactum.spring;

import java.util.List;
import org.jspecify.annotations.Nullable;
import org.springframework.beans.factory.ListableBeanFactory;
import org.springframework.transaction.PlatformTransactionManager;
import org.springframework.transaction.TransactionDefinition;
import org.springframework.transaction.TransactionStatus;
import org.springframework.transaction.interceptor.TransactionAttribute;
import org.springframework.transaction.support.TransactionSynchronizationManager;

/**
 * A transaction manager that commits the work in all of an application's databases together. A transaction that uses
 * only one database commits as an ordinary local transaction.
 */
public final class PactumTransactionManager implements PlatformTransactionManager {
    /**
     * A label for {@code @Transactional}. The transaction then turns to another database without waiting for the
     * commits that are under way there. It still commits in all databases or in none, but a lock or a row in one
     * database says nothing about the others.
     */
    public static final String WITHOUT_WAITING_RULE = "pactum.without-waiting-rule";

    /**
     * A label for {@code @Transactional}. A transaction needs it if its first database is MySQL or MariaDB, and it goes
     * on to another one or to a service. It is then global from its first statement on. PostgreSQL ignores the label.
     */
    public static final String GLOBAL = "pactum.global";

    /**
     * A label for {@code @Transactional}. The transaction may then call a service several times, although those calls
     * do not see each other's changes.
     */
    public static final String SEPARATE_BRANCHES = "pactum.separate-branches";

    final Engine engine;

    /** Manages each DataSource and each EntityManagerFactory among these beans. */
    public PactumTransactionManager(ListableBeanFactory beans) {
        engine = new Engine(beans);
    }

    /** Sets the timeout of transactions that have none of their own. */
    public void setDefaultTimeout(int seconds) {
        engine.setDefaultTimeout(seconds);
    }

    /**
     * Asks whether a transaction has committed, for up to 10 s. Returns the gateway's answer, such as "committed",
     * "aborted" or "unknown".
     */
    public String outcome(String receipt) {
        return Outcomes.ask(engine.pools, receipt, true);
    }

    @Override
    public TransactionStatus getTransaction(@Nullable TransactionDefinition definition) {
        var status = begin(definition);
        var resources = Resources.current();
        try {
            if (status.isNewTransaction()) {
                resources.contexts.forEach(Entities::open);
            } else if (resources != null && resources.transaction.isJoined) {
                resources.methods.begin(status, definition == null ? TransactionDefinition.withDefaults() : definition);
            }
        } catch (RuntimeException error) {
            rollback(status);
            throw error;
        }
        return status;
    }

    /** Begins or joins a transaction, and makes no session of Hibernate yet. */
    TransactionStatus begin(@Nullable TransactionDefinition definition) {
        var status = engine.getTransaction(definition);
        if (status.isNewTransaction()) {
            var resources = Resources.current();
            var transaction = resources.transaction;
            TransactionSynchronizationManager.registerSynchronization(resources.hooks);
            var labels = definition instanceof TransactionAttribute it ? it.getLabels() : List.<String>of();
            transaction.declinesWait = labels.contains(WITHOUT_WAITING_RULE);
            transaction.hasSeparateBranches = labels.contains(SEPARATE_BRANCHES);
            transaction.isDeclared = labels.contains(GLOBAL) || engine.settings.isAlwaysGlobal();
            if (definition instanceof Transaction.Options options) {
                options.applyTo(transaction);
            }
        }
        return status;
    }

    @Override
    public void commit(TransactionStatus status) {
        var resources = Resources.current();
        if (resources != null) {
            try {
                resources.methods.flush(status);
            } catch (RuntimeException error) {
                rollback(status);
                throw error;
            }
            resources.methods.end(status, status.isRollbackOnly());
        }
        engine.commit(status);
    }

    @Override
    public void rollback(TransactionStatus status) {
        var resources = Resources.current();
        if (resources != null) {
            resources.methods.end(status, true);
        }
        engine.rollback(status);
    }
}
