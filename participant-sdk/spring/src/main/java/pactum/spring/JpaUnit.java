package pactum.spring;

import jakarta.persistence.EntityManager;
import jakarta.persistence.EntityManagerFactory;
import java.sql.SQLException;
import java.util.List;
import java.util.Objects;
import java.util.function.UnaryOperator;
import javax.sql.DataSource;
import org.hibernate.engine.jdbc.connections.spi.MultiTenantConnectionProvider;
import org.hibernate.engine.spi.SessionFactoryImplementor;
import org.hibernate.engine.spi.SessionImplementor;
import org.hibernate.event.spi.EventType;
import org.jspecify.annotations.Nullable;
import org.springframework.beans.factory.ListableBeanFactory;
import org.springframework.orm.jpa.EntityManagerFactoryInfo;
import org.springframework.orm.jpa.EntityManagerHolder;
import org.springframework.orm.jpa.JpaDialect;
import org.springframework.orm.jpa.LocalContainerEntityManagerFactoryBean;
import org.springframework.orm.jpa.vendor.HibernateJpaDialect;

/** A JPA persistence unit. Only this class and JpaContext use JPA, so an application without JPA needs no library. */
final class JpaUnit {
    static final String NEEDS_BEAN = "Hibernate must take its connections from a DataSource bean, or they would commit "
            + "alone. That includes a MultiTenantConnectionProvider, for which " + Settings.GET_CONNECTION
            + " must not be separate";

    private static final List<EventType<?>> POST_COMMIT =
            List.of(EventType.POST_COMMIT_INSERT, EventType.POST_COMMIT_UPDATE, EventType.POST_COMMIT_DELETE);

    final Object factory;

    /** A unit with a provider of connections may have no pool of its own. */
    final @Nullable DataSource pool;
    final boolean hasProvider;
    final JpaDialect dialect;

    private final boolean hasCache;
    private final SessionFactoryImplementor sessions;

    private JpaUnit(EntityManagerFactory factory) {
        if (!(factory instanceof EntityManagerFactoryInfo info)) {
            throw new IllegalStateException("Pactum needs each EntityManagerFactory from Spring's factory bean");
        }
        this.factory = factory;
        pool = info.getDataSource() == null ? null : Resources.poolOf(info.getDataSource());
        dialect = Objects.requireNonNullElseGet(info.getJpaDialect(), HibernateJpaDialect::new);
        sessions = factory.unwrap(SessionFactoryImplementor.class);
        hasCache = sessions.getStatistics().getSecondLevelCacheRegionNames().length > 0;
        hasProvider = sessions.getSessionFactoryOptions().isMultiTenancyEnabled();
        if (hasProvider ? hasOwnConnections() : !(info.getDataSource() instanceof JoiningDataSources.Wrapper)) {
            throw new IllegalStateException(NEEDS_BEAN);
        }
    }

    /** Whether the provider gets a connection although all beans refuse. Each transaction checks that again. */
    private boolean hasOwnConnections() {
        var provider = sessions.getServiceRegistry().requireService(MultiTenantConnectionProvider.class);
        try {
            JoiningDataSources.with((_, _) -> {
                throw new SQLException("Pactum only checks where the provider takes its connections");
            }, () -> provider.releaseAnyConnection(provider.getAnyConnection()));
            return true;
        } catch (SQLException | RuntimeException _) {
            return false;
        }
    }

    static List<JpaUnit> findAll(ListableBeanFactory beans, Settings settings) {
        return beans.getBeansOfType(EntityManagerFactory.class).values().stream()
                .filter(factory -> !settings.isIndependent(factory)).map(JpaUnit::new).toList();
    }

    static @Nullable DataSource sourceOf(@Nullable Object factory) {
        return factory instanceof EntityManagerFactoryInfo info ? info.getDataSource() : null;
    }

    /** If the bean will make a unit, replaces its DataSource. */
    static void wrapSource(Object bean, UnaryOperator<DataSource> wrap) {
        if (bean instanceof LocalContainerEntityManagerFactoryBean unit && unit.getDataSource() != null) {
            unit.setDataSource(wrap.apply(unit.getDataSource()));
        }
    }

    /**
     * Whether a resource that is bound to the thread belongs to JPA. That includes an extended EntityManager, which is
     * bound with itself as the key and would commit on a connection of its own.
     */
    static boolean isResource(Object key, Object holder) {
        return holder instanceof EntityManagerHolder || key instanceof EntityManager;
    }

    /** The factory makes the session, so that it runs the application's initializer and chooses the tenant. */
    SessionImplementor newSession() {
        return ((EntityManagerFactoryInfo) factory).createNativeEntityManager(null).unwrap(SessionImplementor.class);
    }

    /** Whether a second-level cache or a post-commit listener must learn the outcome of its work. */
    boolean needsOutcome() {
        var listeners = sessions.getEventEngine().getListenerRegistry();
        return hasCache || POST_COMMIT.stream().anyMatch(type -> listeners.getEventListenerGroup(type).count() > 0);
    }

    void evictCache() {
        sessions.getCache().evictAllRegions();
    }
}
