package pactum.spring;

import java.util.List;
import org.springframework.transaction.NestedTransactionNotSupportedException;
import org.springframework.transaction.support.ResourceHolderSupport;
import org.springframework.transaction.support.TransactionSynchronization;

/** Savepoints that cover all databases of a transaction. */
final class Savepoints {
    private final Resources resources;
    private final Transaction transaction;

    private record Mark(
            String name, int depth, int services, boolean wasRollbackOnly, List<TransactionSynchronization> hooks) {}

    Savepoints(Resources resources) {
        this.resources = resources;
        this.transaction = resources.transaction;
    }

    Object create() {
        if (!resources.contexts.stream().allMatch(Entities::isEmpty)) {
            throw new NestedTransactionNotSupportedException("A savepoint cannot restore JPA entities. Call flush() "
                    + "and clear() on each EntityManager before a nested transaction, and load the entities again.");
        }

        // Flush although all persistence contexts are empty: a context may have a pending delete for an entity that it
        // never loaded.
        resources.contexts.forEach(Entities::flush);

        var depth = transaction.savepoints.size();
        var name = "pactum_" + depth;
        transaction.setSavepoint(new Transaction.Savepoint("SAVEPOINT " + name, false));
        transaction.check();
        return new Mark(name, depth, transaction.enlisted.size(), resources.isRollbackOnly(), Hooks.all());
    }

    void rollBackTo(Object savepoint) {
        var mark = (Mark) savepoint;
        if (transaction.enlisted.size() > mark.services) {
            transaction.fail("a savepoint cannot undo the work of a called service");
        }
        if (resources.contexts.stream().anyMatch(Entities::needsOutcome)) {
            transaction.fail("a savepoint cannot undo work for a second-level cache or a post-commit listener");
        }

        transaction.executeEverywhere("ROLLBACK TO SAVEPOINT " + mark.name);
        transaction.keepSavepoints(mark.depth + 1);
        resources.contexts.forEach(Entities::clear);
        resources.hooks.undoAllExcept(mark.hooks);
        if (!mark.wasRollbackOnly) {
            resources.holders.values().forEach(ResourceHolderSupport::resetRollbackOnly);
        }
    }

    void release(Object savepoint) {
        var mark = (Mark) savepoint;
        transaction.executeEverywhere("RELEASE SAVEPOINT " + mark.name);
        transaction.keepSavepoints(mark.depth);
    }
}
