package shop;

import static org.springframework.transaction.support.TransactionSynchronizationManager.*;

import jakarta.persistence.EntityManager;
import java.util.ArrayList;
import java.util.List;
import java.util.function.Consumer;
import org.hibernate.Session;
import org.springframework.orm.jpa.EntityManagerHolder;
import org.springframework.orm.jpa.JpaTransactionManager;
import org.springframework.transaction.support.*;
import org.springframework.util.Assert;

/** All that Spring needs for `pactum gateway`. It takes shared entity managers, as Spring injects them. */
public final class Everywhere {
    private final EntityManager root;
    private final boolean isCalled;
    private final List<String> branches = new ArrayList<>();
    private final List<TransactionSynchronization> hooks = new ArrayList<>();
    private String context, flaw;

    /** Runs work in a transaction of the root. It commits together with all that joins it, or nothing does. */
    public static void atomic(EntityManager root, Consumer<Everywhere> work) {
        var all = new Everywhere(root, false);
        all.transact(root, false, () -> {
            all.context = call(root, "SELECT pactum.begin()");
            work.accept(all);
        });
    }

    /** The same in a called service. Takes the header pactum-context, and returns the header pactum-enlisted. */
    public static String join(String context, EntityManager first, Consumer<Everywhere> work) {
        var all = new Everywhere(first, true);
        all.context = context;
        all.join(first, () -> work.accept(all));
        return String.join(",", all.branches);
    }

    /** Runs work in another database, and prepares it. If it fails, nothing commits, as with an inner @Transactional. */
    public void join(EntityManager branch, Runnable work) {
        try {
            transact(branch, true, () -> {
                include(call(branch, "SELECT pactum.join(?1)", context));
                work.run();
            });
        } catch (Throwable error) {
            flaw = "a join has failed: " + error;
            throw error;
        }
    }

    /** Accepts the work of a service. Takes the header pactum-enlisted of its response. */
    public void include(String enlisted) {
        if (enlisted == null || enlisted.isEmpty()) throw new IllegalStateException(flaw = "a service has not joined");
        branches.add(enlisted);
    }

    /** Returns the header pactum-context for a request. */
    public String context() {
        return context;
    }

    public EntityManager root() {
        return root;
    }

    private Everywhere(EntityManager root, boolean isCalled) {
        Assert.state(!isActualTransactionActive(), "a global transaction cannot start inside another transaction");
        this.root = root;
        this.isCalled = isCalled;
    }

    private void transact(EntityManager database, boolean isBranch, Runnable work) {
        var template = new TransactionTemplate(new JpaTransactionManager(database.getEntityManagerFactory()) {
            @Override protected void prepareForCommit(DefaultTransactionStatus status) {
                refuseUnjoinedChanges();
            }

            @Override protected void doCommit(DefaultTransactionStatus status) {
                status.flush();
                Assert.state(flaw == null, flaw);
                var added = getSynchronizations().stream().filter(hook -> !(hook instanceof Guard)).toList();
                Assert.state(!isCalled || added.isEmpty(), "a called service cannot have after-commit hooks");
                if (!isBranch && !branches.isEmpty()) call(root, "SELECT pactum.include(?1)", String.join(",", branches));
                super.doCommit(status);
                if (isBranch) {
                    // The branch is only prepared. So its hooks move to the root.
                    hooks.addAll(added);
                    clearSynchronization();
                    initSynchronization();
                }
            }
        });
        template.setPropagationBehavior(TransactionTemplate.PROPAGATION_REQUIRES_NEW);
        template.executeWithoutResult(status -> {
            registerSynchronization(new Guard(isBranch ? List.of() : hooks));
            work.run();
        });
    }

    /** Refuses savepoints. In the root, it also runs the hooks of the branches. */
    private record Guard(List<TransactionSynchronization> hooks) implements TransactionSynchronization {
        @Override public void savepoint(Object savepoint) {
            throw new IllegalStateException("a savepoint cannot undo work in another database or service");
        }

        @Override public void afterCommit() {
            TransactionSynchronizationUtils.invokeAfterCommit(hooks);
        }

        @Override public void afterCompletion(int status) {
            TransactionSynchronizationUtils.invokeAfterCompletion(hooks, status);
        }
    }

    /** Spring would drop these changes without an error. */
    private static void refuseUnjoinedChanges() {
        for (var resource : getResourceMap().values()) {
            if (resource instanceof EntityManagerHolder holder) {
                var session = holder.getEntityManager().unwrap(Session.class);
                Assert.state(session.getTransaction().isActive() || !session.isDirty(), "a database was changed outside of join");
            }
        }
    }

    private static String call(EntityManager database, String sql, String... values) {
        var query = database.createNativeQuery(sql);
        for (int i = 0; i < values.length; i++) query.setParameter(i + 1, values[i]);
        return (String) query.getSingleResult();
    }
}
