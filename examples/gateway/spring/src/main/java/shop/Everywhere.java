package shop;

import jakarta.persistence.EntityManager;
import java.util.function.Consumer;
import org.springframework.orm.jpa.JpaTransactionManager;
import org.springframework.transaction.support.TransactionTemplate;

/** All that Spring needs for `pactum gateway`. It takes shared entity managers, as Spring injects them. */
public record Everywhere(EntityManager root, String context) {
    /** Runs work in a transaction of the root. It commits together with all that joins it, or nothing does. */
    public static void atomic(EntityManager root, Consumer<Everywhere> work) {
        transact(root, () -> work.accept(new Everywhere(root, call(root, "SELECT pactum.begin()"))));
    }

    /** Runs work in another database, and prepares it. An afterCommit hook from inside it would run too early. */
    public void join(EntityManager branch, Runnable work) {
        transact(branch, () -> {
            call(root, "SELECT pactum.include(?1)", call(branch, "SELECT pactum.join(?1)", context));
            work.run();
        });
    }

    private static void transact(EntityManager database, Runnable work) {
        var template = new TransactionTemplate(new JpaTransactionManager(database.getEntityManagerFactory()));
        template.setPropagationBehavior(TransactionTemplate.PROPAGATION_REQUIRES_NEW);
        template.executeWithoutResult(status -> work.run());
    }

    private static String call(EntityManager database, String sql, String... values) {
        var query = database.createNativeQuery(sql);
        for (int i = 0; i < values.length; i++) query.setParameter(i + 1, values[i]);
        return (String) query.getSingleResult();
    }
}
