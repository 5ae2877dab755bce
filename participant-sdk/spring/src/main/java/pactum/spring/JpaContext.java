package pactum.spring;

import jakarta.persistence.RollbackException;
import java.sql.Connection;
import java.sql.SQLException;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import javax.sql.DataSource;
import org.apache.commons.logging.Log;
import org.apache.commons.logging.LogFactory;
import org.hibernate.FlushMode;
import org.hibernate.Session;
import org.hibernate.SessionEventListener;
import org.hibernate.engine.spi.SessionImplementor;
import org.hibernate.internal.FilterImpl;
import org.jspecify.annotations.Nullable;
import org.springframework.dao.support.DataAccessUtils;
import org.springframework.orm.jpa.EntityManagerFactoryUtils;
import org.springframework.orm.jpa.EntityManagerHolder;
import org.springframework.transaction.support.ResourceHolderSupport;
import org.springframework.transaction.support.TransactionSynchronizationManager;

/** A unit's persistence context in one transaction. */
final class JpaContext implements Entities {
    private static final Log LOG = LogFactory.getLog(JpaContext.class);

    private final JpaUnit unit;
    private final Resources resources;
    private final List<Branch> branches = new ArrayList<>();

    /** The holder of the request's EntityManager, which open-in-view provides, and this transaction borrows. */
    private final @Nullable EntityManagerHolder ofRequest;

    /** A called service has none until its first method, since its tenant is chosen only after Pactum's filter. */
    private @Nullable SessionImplementor session;
    private @Nullable FlushMode flushMode;

    /** What the session's tenant and filters were when it was made. */
    private List<Object> choices = List.of();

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

    JpaContext(JpaUnit unit, Resources resources) {
        this.unit = unit;
        this.resources = resources;
        ofRequest = TransactionSynchronizationManager.getResource(unit.factory) instanceof EntityManagerHolder holder
                && !holder.getEntityManager().getTransaction().isActive() ? holder : null;
        if (ofRequest != null) {
            disconnect(ofRequest);
            TransactionSynchronizationManager.unbindResource(unit.factory);
        }
    }

    /** Makes the session give up its connection. It asks for another one when it needs one. */
    private static void disconnect(EntityManagerHolder holder) {
        var jdbc = holder.getEntityManager().unwrap(SessionImplementor.class).getJdbcCoordinator();
        jdbc.getLogicalConnection().manualDisconnect();
    }

    /** Spring needs the EntityManager before the session may be made, so it gets a proxy. */
    ResourceHolderSupport newHolder() {
        return new EntityManagerHolder(BranchConnection.proxy(Session.class, (self, method, arguments) -> {
            if (method.getDeclaringClass() == Object.class) {
                return method.getName().equals("equals") ? self == arguments[0] : method.invoke(this);
            }
            if (session == null || resources.transaction.isJoined && !resources.methods.isRunning()) {
                open();
            }
            return BranchConnection.forward(session, method, arguments);
        }));
    }

    @Override
    public void open() {
        if (session != null) {
            refuseOtherTenant();
            return;
        }

        var isReadOnly = resources.transaction.definition.isReadOnly();
        if (ofRequest == null) {
            session = unit.newSession();
            session.setDefaultReadOnly(isReadOnly);
            choices = resources.transaction.isJoined ? choicesOf(session) : choices;
        } else {
            session = ofRequest.getEntityManager().unwrap(SessionImplementor.class);
        }
        session.addEventListeners(new Isolation());
        flushMode = session.getHibernateFlushMode();
        if (isReadOnly) {
            session.setHibernateFlushMode(FlushMode.MANUAL);
        }
        begin(session);
    }

    private void begin(SessionImplementor opened) {
        resources.isLending = true;
        try {
            JoiningDataSources.with(this::lend, () -> {
                // If its pool has no auto-commit, Hibernate begins without taking a connection.
                opened.beginTransaction();
                var connection = opened.getJdbcCoordinator().getLogicalConnection().getPhysicalConnection();
                if (!connection.isWrapperFor(BranchConnection.class)) {
                    throw resources.transaction.fail(JpaUnit.NEEDS_BEAN);
                }
            });
        } catch (SQLException error) {
            throw resources.transaction.fail(error);
        } catch (RuntimeException error) {
            throw resources.transaction.fail(error);
        } finally {
            resources.isLending = false;
        }
    }

    private Connection lend(Login login, DataSource source) throws SQLException {
        var pool = Resources.poolOf(source);
        var branch = resources.transaction.branches.stream().filter(each -> each.pool == pool).findAny().orElse(null);
        if (branch == null) {
            return login.connect(source);
        }
        if (!login.equals(branch.login) && (branch.isConnected() || !branch.login.equals(Login.OF_POOL))) {
            throw resources.transaction.fail(pool + " has one connection in a transaction, and that cannot have both "
                    + branch.login + " and " + login + ". Give each login a DataSource bean of its own");
        }
        branch.login = login;
        branch.isKept |= unit.hasProvider;
        branches.add(branch);
        return resources.connectionForSession(branch);
    }

    private void refuseOtherTenant() {
        if (ofRequest != null) {
            return;
        }
        try (var fresh = unit.newSession()) {
            if (!choicesOf(fresh).equals(choices)) {
                throw resources.transaction.fail("a called service has one Hibernate session for each request, and "
                        + "the tenant or a filter has changed since its first use. Choose them before that");
            }
        }
    }

    private static List<Object> choicesOf(SessionImplementor opened) {
        var filters = new HashMap<String, Map<String, ?>>();
        opened.getLoadQueryInfluencers().getEnabledFilters()
                .forEach((name, filter) -> filters.put(name, new HashMap<>(((FilterImpl) filter).getParameters())));
        return List.of(Optional.ofNullable(opened.getTenantIdentifierValue()), filters);
    }

    @Override
    public Optional<Object> tenant() {
        return Optional.ofNullable(session).map(SessionImplementor::getTenantIdentifierValue);
    }

    @Override
    public boolean needsOutcome() {
        return branches.stream().anyMatch(Branch::isConnected) && unit.needsOutcome();
    }

    @Override
    public boolean isEmpty() {
        return session == null || session.getStatistics().getEntityCount() == 0;
    }

    private boolean isActive() {
        return session != null && session.getTransaction().isActive();
    }

    @Override
    public boolean isRollbackOnly() {
        return isActive() && session.getTransaction().getRollbackOnly();
    }

    @Override
    public void flush() {
        if (session != null && session.getHibernateFlushMode() != FlushMode.MANUAL) {
            translating(session::flush);
        }
    }

    @Override
    public void commit() {
        if (session == null) {
            resources.continueCommit();
        } else {
            translating(session.getTransaction()::commit);
        }
    }

    @Override
    public void clear() {
        if (session != null) {
            session.clear();
        }
    }

    @Override
    public void evictCache() {
        unit.evictCache();
    }

    @Override
    public void rollBack() {
        if (isActive()) {
            session.getTransaction().rollback();
        }
    }

    @Override
    public void close(boolean hasCommitted) {
        if (ofRequest == null) {
            EntityManagerFactoryUtils.closeEntityManager(session);
            return;
        }

        TransactionSynchronizationManager.bindResource(unit.factory, ofRequest);
        if (session == null) {
            return;
        }
        if (!hasCommitted) {
            // A later transaction of the request must not write the changes of this one.
            rollBack();
            session.clear();
        }
        session.setHibernateFlushMode(flushMode);
        try {
            disconnect(ofRequest);
        } catch (RuntimeException error) {
            // An error would hide the outcome.
            LOG.warn("The transaction has ended, but its session could not give back the connection", error);
        }
    }

    private void translating(Runnable step) {
        try {
            step.run();
        } catch (RuntimeException error) {
            var reason = error instanceof RollbackException && error.getCause() instanceof RuntimeException cause
                    ? cause : error;
            throw DataAccessUtils.translateIfNecessary(reason, unit.dialect);
        }
    }
}
