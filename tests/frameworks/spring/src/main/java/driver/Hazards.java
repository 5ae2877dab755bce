package driver;

import io.opentelemetry.api.trace.Span;
import io.opentelemetry.api.trace.SpanContext;
import io.opentelemetry.api.trace.TraceFlags;
import io.opentelemetry.api.trace.TraceState;
import io.opentelemetry.context.Context;
import jakarta.persistence.OptimisticLockException;
import java.sql.Connection;
import java.sql.SQLException;
import java.sql.Statement;
import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.CompletableFuture;
import javax.sql.DataSource;
import org.hibernate.engine.spi.SessionFactoryImplementor;
import org.hibernate.engine.spi.SessionImplementor;
import org.hibernate.event.spi.EventType;
import org.hibernate.event.spi.PostCommitInsertEventListener;
import org.hibernate.event.spi.PostInsertEvent;
import org.hibernate.persister.entity.EntityPersister;
import org.springframework.http.HttpStatus;
import org.springframework.jdbc.core.JdbcTemplate;
import org.springframework.jdbc.datasource.DataSourceUtils;
import org.springframework.jdbc.datasource.DelegatingDataSource;
import org.springframework.orm.jpa.support.OpenEntityManagerInViewInterceptor;
import org.springframework.stereotype.Component;
import org.springframework.transaction.support.TransactionSynchronization;
import org.springframework.transaction.support.TransactionSynchronizationManager;
import org.springframework.web.client.RestClient;
import org.springframework.web.context.request.RequestContextHolder;
import org.springframework.web.context.request.ServletRequestAttributes;
import org.springframework.web.context.request.ServletWebRequest;
import org.springframework.web.server.ResponseStatusException;

/**
 * Runs the steps that only test_spring.py uses, such as those for Spring's propagation modes and for Hibernate. A step
 * is a JSON instruction that a test sends to this web service.
 */
@Component
class Hazards {
    private final DataSource unmanaged = Driver.pool("third");
    private final Methods methods;
    private final Databases databases;

    Hazards(Methods methods, Databases databases) {
        this.methods = methods;
        this.databases = databases;
    }

    void run(Step step, Runnable inner, List<String> notes) {
        switch (step.op()) {
            case "nested" -> methods.nested(inner);
            case "requires_new" -> methods.requiresNew(inner);
            case "not_supported" -> methods.notSupported(inner);
            case "read_only" -> methods.readOnly(inner);
            case "declared" -> methods.declared(inner);
            case "without_waiting_rule" -> methods.withoutWaitingRule(inner);
            case "serializable" -> methods.serializable(inner);
            case "query" -> notes.addAll(databases.jdbc(step.db()).queryForList(step.text(), String.class));
            case "execute_query" -> databases.jdbc(step.db()).execute((Statement statement) -> {
                statement.execute(step.text());
                return statement.getResultSet().next();
            });
            case "shard" -> {
                Driver.SHARD.set(step.db());
                try {
                    inner.run();
                } finally {
                    Driver.SHARD.remove();
                }
            }
            case "tenant" -> {
                Tenants.CURRENT.set(step.name());
                try {
                    inner.run();
                } finally {
                    Tenants.CURRENT.remove();
                }
            }
            case "persist" -> {
                var note = new Note();
                note.n = step.n();
                databases.entities(step.db()).persist(note);
            }
            case "list" -> databases.entities(step.db()).createQuery("FROM Note", Note.class).getResultList()
                    .forEach(note -> notes.add(note.n.toString()));
            // Hibernate's generators of ids send their statements in this way.
            case "isolated" -> databases.entities(step.db()).unwrap(SessionImplementor.class).getTransactionCoordinator()
                    .createIsolationDelegate().delegateWork((executor, connection) -> {
                        execute(connection, step.text());
                        return null;
                    }, true);
            case "unmanaged" -> new JdbcTemplate(unmanaged).execute("SELECT 1");
            case "respond_500" -> throw new ResponseStatusException(HttpStatus.INTERNAL_SERVER_ERROR);
            case "synchronization" -> synchronize(inner, notes);
            case "span" -> {
                var span = SpanContext.create(
                        step.text(), "b7ad6b7169203331", TraceFlags.getSampled(), TraceState.getDefault());
                Context.current().with(Span.wrap(span)).wrap(inner).run();
            }
            case "commit" -> databases.jdbc(step.db()).execute((Connection connection) -> {
                connection.commit();
                return null;
            });
            case "late_statement" -> {
                var kept = new ArrayList<Connection>();
                methods.required(() -> kept.add(DataSourceUtils.getConnection(databases.pool(step.db()))));
                execute(kept.get(0), step.text());
            }
            case "other_thread" -> {
                var connection = DataSourceUtils.getConnection(databases.pool(step.db()));
                CompletableFuture.runAsync(() -> execute(connection, step.text())).join();
            }
            case "find" -> notes.add(databases.entities(step.db()).find(Note.class, 0).n.toString());
            case "change" -> databases.entities(step.db()).find(Note.class, 0).n = step.n();
            case "load_in_hook" -> {
                var lazy = databases.entities(step.db()).getReference(Note.class, 0);
                synchronize(() -> notes.add(lazy.getN().toString()), notes);
            }
            case "extended" -> {
                try (var entities = databases.entities(step.db()).getEntityManagerFactory().createEntityManager()) {
                    entities.joinTransaction();
                    entities.createNativeQuery(step.text()).executeUpdate();
                }
            }
            case "stray", "own_transaction" -> useConnection(step);
            case "wrapper" -> new JdbcTemplate(new DelegatingDataSource(databases.pool(step.db()))).execute(step.text());
            case "stale" -> throw new OptimisticLockException("stale");
            case "cleanup" -> cleanUpLater();
            case "in_view" -> inView(step, inner);
            case "listener" -> listen(step, inner);
            default -> throw new IllegalArgumentException("unknown step " + step.op());
        }
    }

    private void useConnection(Step step) {
        try (var connection = databases.pool(step.db()).getConnection()) {
            var isOwn = step.op().equals("own_transaction");
            if (isOwn) {
                connection.setAutoCommit(false);
            }
            execute(connection, step.text());
            if (isOwn) {
                connection.commit();
            }
        } catch (SQLException error) {
            throw new IllegalStateException(error);
        }
    }

    /** Runs the work inside the interceptor that spring.jpa.open-in-view turns on. */
    private void inView(Step step, Runnable work) {
        var attributes = (ServletRequestAttributes) RequestContextHolder.currentRequestAttributes();
        var request = new ServletWebRequest(attributes.getRequest());
        var interceptor = new OpenEntityManagerInViewInterceptor();
        interceptor.setEntityManagerFactory(databases.entities(step.db()).getEntityManagerFactory());
        interceptor.preHandle(request);
        try {
            work.run();
        } finally {
            interceptor.afterCompletion(request, null);
        }
    }

    /** Registers a synchronization of the kind with which MyBatis closes its session. */
    private static void cleanUpLater() {
        TransactionSynchronizationManager.registerSynchronization(new TransactionSynchronization() {
            @Override
            public void suspend() {}

            @Override
            public void afterCompletion(int status) {}
        });
    }

    static void execute(Connection connection, String sql) {
        try (var statement = connection.createStatement()) {
            statement.execute(sql);
        } catch (SQLException error) {
            throw new IllegalStateException(error);
        }
    }

    private static void synchronize(Runnable afterCommit, List<String> notes) {
        TransactionSynchronizationManager.registerSynchronization(new TransactionSynchronization() {
            @Override
            public void afterCommit() {
                afterCommit.run();
            }

            @Override
            public void afterCompletion(int status) {
                notes.add(List.of("committed", "rolled back", "unknown").get(status));
            }
        });
    }

    /**
     * Runs `work` while a Hibernate listener is registered that sends a GET to `step.url()` after each committed
     * insert.
     */
    private void listen(Step step, Runnable work) {
        var unit = databases.entities(step.db()).getEntityManagerFactory().unwrap(SessionFactoryImplementor.class);
        var listeners = unit.getEventListenerRegistry().getEventListenerGroup(EventType.POST_COMMIT_INSERT);
        listeners.appendListener(new PostCommitInsertEventListener() {
            @Override
            public void onPostInsert(PostInsertEvent event) {
                RestClient.create().get().uri(step.url()).retrieve().toBodilessEntity();
            }

            @Override
            public void onPostInsertCommitFailed(PostInsertEvent event) {}

            @Override
            public boolean requiresPostCommitHandling(EntityPersister persister) {
                return true;
            }
        });

        try {
            work.run();
        } finally {
            listeners.clearListeners();
        }
    }
}
