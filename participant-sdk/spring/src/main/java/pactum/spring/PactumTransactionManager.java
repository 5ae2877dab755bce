package pactum.spring;

import org.jspecify.annotations.Nullable;
import org.springframework.beans.factory.ListableBeanFactory;
import org.springframework.transaction.PlatformTransactionManager;
import org.springframework.transaction.TransactionDefinition;
import org.springframework.transaction.TransactionStatus;
import org.springframework.transaction.support.TransactionSynchronizationManager;

/** Commits the work in all of an application's databases together. Work in only one of them commits as usual. */
public final class PactumTransactionManager implements PlatformTransactionManager {
    private final Engine engine;

    /** Manages each DataSource and each EntityManagerFactory among these beans. */
    public PactumTransactionManager(ListableBeanFactory beans) {
        engine = new Engine(beans);
    }

    /** Sets the timeout of transactions that have none of their own. */
    public void setDefaultTimeout(int seconds) {
        engine.setDefaultTimeout(seconds);
    }

    /** Asks for up to 10 s, and returns the gateway's answer, such as "committed", "aborted" or "unknown". */
    public String outcome(String receipt) {
        return Outcomes.ask(engine.pools, receipt, true);
    }

    @Override
    public TransactionStatus getTransaction(@Nullable TransactionDefinition definition) {
        var status = engine.getTransaction(definition);
        var resources = Resources.current();

        if (status.isNewTransaction()) {
            TransactionSynchronizationManager.registerSynchronization(resources.hooks);
        } else if (resources != null && resources.transaction.isJoined && definition != null) {
            // Spring ignores the level of an inner method, but this one may be inner only because of the filter.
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
