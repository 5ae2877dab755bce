package pactum.spring;

import org.jspecify.annotations.Nullable;
import org.springframework.transaction.TransactionDefinition;
import org.springframework.transaction.TransactionStatus;

/**
 * In a called service, a method that would begin a transaction joins that of the caller instead. It still keeps the
 * meaning of its own: docs/reference/clients.md explains that, under "A helper's transaction".
 */
final class ServiceMethods {
    private final Resources resources;
    private final Transaction transaction;

    /** The status of the outermost method that is running. */
    private @Nullable TransactionStatus running;
    private int count;
    private int depth;

    ServiceMethods(Resources resources) {
        this.resources = resources;
        this.transaction = resources.transaction;
    }

    boolean isRunning() {
        return running != null;
    }

    void begin(TransactionStatus status, TransactionDefinition definition) {
        transaction.demandIsolation(definition.getIsolationLevel());
        if (running != null || definition.getPropagationBehavior() == TransactionDefinition.PROPAGATION_SUPPORTS) {
            return;
        }

        // A session is ready first, so that the rollback of a method does not undo the choice of its tenant.
        resources.contexts.forEach(Entities::open);
        if (definition.isReadOnly()) {
            resources.contexts.forEach(Entities::flush);
        }
        running = status;
        depth = transaction.savepoints.size();
        var statement = "/*pactum_helper=t" + ++count + "*/ SAVEPOINT pactum_method";
        transaction.setSavepoint(new Transaction.Savepoint(statement, definition.isReadOnly()));
    }

    /** Writes the entities of a method that has succeeded, while its local settings still apply. */
    void flush(TransactionStatus status) {
        if (status == running && !status.isRollbackOnly()) {
            resources.contexts.forEach(Entities::flush);
        }
    }

    void end(TransactionStatus status, boolean hasFailed) {
        if (status != running) {
            return;
        }
        running = null;
        if (hasFailed) {
            transaction.executeEverywhere("ROLLBACK TO SAVEPOINT pactum_method");
        }
        transaction.executeEverywhere("/*pactum_helper=*/ RELEASE SAVEPOINT pactum_method");
        transaction.keepSavepoints(depth);
    }
}
