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
        var status = engine.getTransaction(definition);
        var resources = Resources.current();

        if (status.isNewTransaction()) {
            TransactionSynchronizationManager.registerSynchronization(resources.hooks);
            var labels = definition instanceof TransactionAttribute it ? it.getLabels() : List.<String>of();
            resources.transaction.declinesWait = labels.contains(WITHOUT_WAITING_RULE);
            resources.transaction.isDeclared = labels.contains(GLOBAL) || engine.settings.isAlwaysGlobal();
        } else if (resources != null && resources.transaction.isJoined && definition != null) {
            // Spring ignores the isolation level of a method that joins an existing transaction. But this method may be
            // the application's outermost one, which joins only because PactumFilter began the transaction. So apply
            // the method's isolation level here.
            try {
                resources.transaction.demandIsolation(definition.getIsolationLevel());
            } catch (IllegalStateException error) {
                engine.rollback(status);
                throw error;
            }
        }
        return status;
    }

    @Override
    public void commit(TransactionStatus status) {
        engine.commit(status);
    }

    @Override
    public void rollback(TransactionStatus status) {
        engine.rollback(status);
    }
}
