package pactum.spring;

import java.util.List;
import java.util.Objects;
import java.util.stream.Stream;
import javax.sql.DataSource;
import org.jspecify.annotations.Nullable;
import org.springframework.beans.factory.ListableBeanFactory;
import org.springframework.transaction.SavepointManager;
import org.springframework.transaction.TransactionDefinition;
import org.springframework.transaction.TransactionExecutionListener;
import org.springframework.transaction.support.AbstractPlatformTransactionManager;
import org.springframework.transaction.support.DefaultTransactionDefinition;
import org.springframework.transaction.support.DefaultTransactionStatus;
import org.springframework.transaction.support.ResourceHolderSupport;
import org.springframework.transaction.support.ResourceTransactionManager;
import org.springframework.transaction.support.SmartTransactionObject;
import org.springframework.transaction.support.TransactionSynchronizationUtils;
import org.springframework.util.Assert;
import org.springframework.util.ClassUtils;

/** Plugs Pactum's transactions into Spring's base class, which handles propagation and synchronizations. */
@SuppressWarnings("serial")
final class Engine extends AbstractPlatformTransactionManager {
    static final boolean HAS_JPA = Stream
            .of("jakarta.persistence.EntityManager", "org.springframework.orm.jpa.EntityManagerHolder")
            .allMatch(name -> ClassUtils.isPresent(name, Engine.class.getClassLoader()));

    final Settings settings;
    final List<DataSource> pools;
    private final List<JpaUnit> units;

    Engine(ListableBeanFactory beans) {
        settings = Settings.of(beans);
        units = HAS_JPA ? JpaUnit.findAll(beans, settings) : List.of();
        var declared = beans.getBeansOfType(DataSource.class).values().stream().map(Resources::poolOf);
        pools = Stream.concat(declared, units.stream().map(unit -> unit.pool))
                .filter(pool -> pool != null && !settings.isIndependent(pool)).distinct().toList();
        Assert.state(!pools.isEmpty(), "Pactum needs a DataSource bean");

        setNestedTransactionAllowed(true);
        beans.getBeanProvider(TransactionExecutionListener.class).orderedStream().forEach(this::addListener);
    }

    /** A method that names another manager could commit half of its work. */
    void refuseOtherManagers(ListableBeanFactory beans) {
        beans.getBeansOfType(ResourceTransactionManager.class, false, false).forEach((name, manager) -> {
            var pool = Resources.poolBehind(manager.getResourceFactory());
            Assert.state(pool == null || !pools.contains(pool), () -> "The transaction manager '" + name + "' covers "
                    + "only one database. Remove that bean, and its name from each @Transactional and "
                    + "transactionManagerRef. If that database must take no part, list it in pactum.independent.");
        });
    }

    @Override
    protected Object doGetTransaction() {
        return new Handle();
    }

    @Override
    protected boolean isExistingTransaction(Object handle) {
        return ((Handle) handle).resources != null;
    }

    @Override
    protected void doBegin(Object handle, TransactionDefinition given) {
        var definition = new DefaultTransactionDefinition(given);
        definition.setTimeout(determineTimeout(given));

        var resources = new Resources(new Transaction(definition, this), units);
        resources.bind();
        ((Handle) handle).resources = resources;
    }

    @Override
    protected Object doSuspend(Object handle) {
        resources(handle).unbind();
        return resources(handle);
    }

    @Override
    protected void doResume(@Nullable Object handle, Object suspended) {
        ((Resources) suspended).bind();
    }

    @Override
    protected void doCommit(DefaultTransactionStatus status) {
        resources(status.getTransaction()).commit();
    }

    @Override
    protected void doRollback(DefaultTransactionStatus status) {
        resources(status.getTransaction()).rollBack();
    }

    @Override
    protected void doSetRollbackOnly(DefaultTransactionStatus status) {
        resources(status.getTransaction()).holders.values().forEach(ResourceHolderSupport::setRollbackOnly);
    }

    @Override
    protected void doCleanupAfterCompletion(Object handle) {
        resources(handle).close();
    }

    private static Resources resources(Object handle) {
        return Objects.requireNonNull(((Handle) handle).resources);
    }

    /** Spring's "transaction object". Each call of a transactional method gets its own instance. */
    private static final class Handle implements SmartTransactionObject, SavepointManager {
        private @Nullable Resources resources = Resources.current();

        /**
         * Returns false if Pactum has recorded a failure of the transaction, so that Spring goes on to the commit. The
         * commit then throws the real reason, instead of Spring's generic rollback exception.
         */
        @Override
        public boolean isRollbackOnly() {
            return resources.transaction.failure == null && resources.isRollbackOnly();
        }

        @Override
        public void flush() {
            resources.contexts.forEach(Entities::flush);
            TransactionSynchronizationUtils.triggerFlush();
        }

        @Override
        public Object createSavepoint() {
            return resources.savepoints.create();
        }

        @Override
        public void rollbackToSavepoint(Object savepoint) {
            resources.savepoints.rollBackTo(savepoint);
        }

        @Override
        public void releaseSavepoint(Object savepoint) {
            resources.savepoints.release(savepoint);
        }
    }
}
