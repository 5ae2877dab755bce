package pactum.spring;

import jakarta.persistence.EntityManager;
import jakarta.persistence.EntityManagerFactory;
import jakarta.persistence.RollbackException;
import java.sql.Connection;
import java.util.List;
import java.util.Objects;
import javax.sql.DataSource;
import org.hibernate.FlushMode;
import org.hibernate.Session;
import org.hibernate.SessionEventListener;
import org.hibernate.SessionFactory;
import org.hibernate.cfg.AvailableSettings;
import org.hibernate.engine.spi.SessionFactoryImplementor;
import org.hibernate.engine.spi.SessionImplementor;
import org.hibernate.event.spi.EventType;
import org.jspecify.annotations.Nullable;
import org.springframework.beans.factory.ListableBeanFactory;
import org.springframework.core.InfrastructureProxy;
import org.springframework.dao.support.DataAccessUtils;
import org.springframework.orm.jpa.EntityManagerFactoryInfo;
import org.springframework.orm.jpa.EntityManagerFactoryUtils;
import org.springframework.orm.jpa.EntityManagerHolder;
import org.springframework.orm.jpa.JpaDialect;
import org.springframework.orm.jpa.vendor.HibernateJpaDialect;
import org.springframework.transaction.support.ResourceHolderSupport;
import org.springframework.transaction.support.TransactionSynchronizationManager;

/** A JPA persistence unit. Only this file uses JPA, so an application without JPA needs none of JPA's libraries. */
final class JpaUnit {
    private static final List<EventType<?>> POST_COMMIT =
            List.of(EventType.POST_COMMIT_INSERT, EventType.POST_COMMIT_UPDATE, EventType.POST_COMMIT_DELETE);

    final Object factory;
    final DataSource pool;

    private final boolean hasCache;
    private final SessionFactory sessions;
    private final JpaDialect dialect;

    private JpaUnit(EntityManagerFactory factory) {
        // Refuse a MultiTenantConnectionProvider. Each session gets its connection from Pactum, so the provider would
        // be bypassed.
        if (!(factory instanceof EntityManagerFactoryInfo info) || info.getDataSource() == null
                || factory.getProperties().containsKey(AvailableSettings.MULTI_TENANT_CONNECTION_PROVIDER)) {
            throw new IllegalStateException("Pactum needs each EntityManagerFactory to come from Spring's factory "
                    + "bean, with a DataSource and without a MultiTenantConnectionProvider");
        }
        this.factory = factory;
        pool = Resources.poolOf(info.getDataSource());
        dialect = Objects.requireNonNullElseGet(info.getJpaDialect(), HibernateJpaDialect::new);
        sessions = factory.unwrap(SessionFactoryImplementor.class);
        hasCache = sessions.getStatistics().getSecondLevelCacheRegionNames().length > 0;
    }

    static List<JpaUnit> findAll(ListableBeanFactory beans, Settings settings) {
        return beans.getBeansOfType(EntityManagerFactory.class).values().stream()
                .filter(factory -> !settings.isIndependent(factory)).map(JpaUnit::new).toList();
    }

    static @Nullable DataSource sourceOf(@Nullable Object factory) {
        return factory instanceof EntityManagerFactoryInfo info ? info.getDataSource() : null;
    }

    /**
     * Whether a resource that is bound to the thread belongs to JPA. That includes an extended EntityManager, which is
     * bound with itself as the key and would commit on a connection of its own.
     */
    static boolean isResource(Object key, Object holder) {
        return holder instanceof EntityManagerHolder || key instanceof EntityManager;
    }

    /**
     * Throws if Spring's entityManagerInitializer enables a Hibernate filter. The initializer does not run on Pactum's
     * sessions, so they would lack that filter, which may be what separates tenants.
     */
    void refuseInitializedFilters() {
        if (sessions.getDefinedFilterNames().isEmpty()) {
            return;
        }

        try (var initialized = ((EntityManagerFactoryInfo) factory).createNativeEntityManager(null);
                var plain = sessions.openSession()) {
            var session = initialized.unwrap(Session.class);
            for (var name : sessions.getDefinedFilterNames()) {
                if (session.getEnabledFilter(name) != null && plain.getEnabledFilter(name) == null) {
                    throw new IllegalStateException("Pactum does not run the entityManagerInitializer that turns on "
                            + "the filter " + name + ". Use @FilterDef(autoEnabled = true) instead.");
                }
            }
        }
    }

    /** A session has the transaction's connection, so it takes another only for work that must commit alone. */
    @SuppressWarnings("serial")
    private static final class Isolation implements SessionEventListener {
        @Override
        public void jdbcConnectionAcquisitionStart() {
            JoiningDataSources.IS_ISOLATED.set(true);
        }

        @Override
        public void jdbcConnectionAcquisitionEnd() {
            JoiningDataSources.IS_ISOLATED.remove();
        }
    }

    /** The unit's persistence context in one transaction. */
    final class Context implements Entities {
        private final Branch branch;
        private final Session session;
        private final FlushMode flushMode;

        /** The holder of the request's EntityManager, which open-in-view provides, and this transaction borrows. */
        private final @Nullable EntityManagerHolder ofRequest = takeFromRequest();

        Context(Branch branch, Connection connection, boolean isReadOnly) {
            this.branch = branch;
            if (ofRequest == null) {
                session = sessions.withOptions().connection(connection).openSession();
                session.setDefaultReadOnly(isReadOnly);
            } else {
                session = ofRequest.getEntityManager().unwrap(SessionImplementor.class);
            }

            session.addEventListeners(new Isolation());
            flushMode = session.getHibernateFlushMode();
            if (isReadOnly) {
                session.setHibernateFlushMode(FlushMode.MANUAL);
            }
            JoiningDataSources.with(pool -> connection, session::beginTransaction);
        }

        private @Nullable EntityManagerHolder takeFromRequest() {
            // Only a wrapped bean can give the transaction's connection to a session that is open already.
            if (!(TransactionSynchronizationManager.getResource(factory) instanceof EntityManagerHolder holder)
                    || holder.getEntityManager().getTransaction().isActive()
                    || !(sourceOf(factory) instanceof InfrastructureProxy)) {
                return null;
            }
            disconnect(holder);
            TransactionSynchronizationManager.unbindResource(factory);
            return holder;
        }

        /** Makes the session give up its connection. It asks its DataSource for another one when it needs one. */
        private static void disconnect(EntityManagerHolder holder) {
            var jdbc = holder.getEntityManager().unwrap(SessionImplementor.class).getJdbcCoordinator();
            jdbc.getLogicalConnection().manualDisconnect();
        }

        ResourceHolderSupport newHolder() {
            return new EntityManagerHolder(session);
        }

        @Override
        public boolean needsOutcome() {
            var listeners = sessions.unwrap(SessionFactoryImplementor.class).getEventEngine().getListenerRegistry();
            var hasListeners = POST_COMMIT.stream().anyMatch(type -> listeners.getEventListenerGroup(type).count() > 0);
            return branch.isConnected() && (hasCache || hasListeners);
        }

        @Override
        public boolean isEmpty() {
            return session.getStatistics().getEntityCount() == 0;
        }

        @Override
        public boolean isRollbackOnly() {
            return session.getTransaction().isActive() && session.getTransaction().getRollbackOnly();
        }

        @Override
        public void flush() {
            if (session.getHibernateFlushMode() != FlushMode.MANUAL) {
                translating(session::flush);
            }
        }

        @Override
        public void commit() {
            translating(session.getTransaction()::commit);
        }

        @Override
        public void clear() {
            session.clear();
        }

        @Override
        public void evictCache() {
            sessions.getCache().evictAllRegions();
        }

        @Override
        public void rollBack() {
            if (session.getTransaction().isActive()) {
                session.getTransaction().rollback();
            }
        }

        @Override
        public void close(boolean hasCommitted) {
            if (ofRequest == null) {
                EntityManagerFactoryUtils.closeEntityManager(session);
                return;
            }

            TransactionSynchronizationManager.bindResource(factory, ofRequest);
            if (!hasCommitted) {
                // A later transaction of the request must not write the changes of this one.
                rollBack();
                session.clear();
            }
            session.setHibernateFlushMode(flushMode);
            disconnect(ofRequest);
        }

        private void translating(Runnable step) {
            try {
                step.run();
            } catch (RuntimeException error) {
                var reason = error instanceof RollbackException && error.getCause() instanceof RuntimeException cause
                        ? cause : error;
                throw DataAccessUtils.translateIfNecessary(reason, dialect);
            }
        }
    }
}
