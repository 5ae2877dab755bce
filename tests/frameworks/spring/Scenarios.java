package shop;

import com.zaxxer.hikari.HikariDataSource;
import jakarta.persistence.*;
import java.util.Map;
import java.util.Scanner;
import java.util.concurrent.atomic.AtomicInteger;
import org.springframework.core.NestedExceptionUtils;
import org.springframework.orm.jpa.*;
import org.springframework.orm.jpa.persistenceunit.PersistenceManagedTypes;
import org.springframework.orm.jpa.vendor.HibernateJpaVendorAdapter;
import org.springframework.transaction.support.*;

/** See tests/frameworks/README.txt. */
public class Scenarios {
    @Entity
    @Table(name = "notes")
    static class Note {
        @Id @GeneratedValue(strategy = GenerationType.IDENTITY) Long id;
        int n;
    }

    static final Scanner lines = new Scanner(System.in);
    static final AtomicInteger hooks = new AtomicInteger();
    static final Map<String, EntityManager> databases = Map.of("orders", open("orders"), "stock", open("stock"));

    static EntityManager open(String name) {
        var pool = new HikariDataSource();
        pool.setJdbcUrl("jdbc:postgresql://127.0.0.1:%s/%s_strict?user=me&password=secret&sslmode=%s"
                .formatted(System.getenv("GATEWAY_PORT"), name, System.getenv("PGSSLMODE")));
        pool.setMinimumIdle(0);
        var factory = new LocalContainerEntityManagerFactoryBean();
        factory.setDataSource(pool);
        factory.setPersistenceUnitName(name);
        factory.setJpaVendorAdapter(new HibernateJpaVendorAdapter());
        factory.setManagedTypes(PersistenceManagedTypes.of(Note.class.getName()));
        factory.afterPropertiesSet();
        return SharedEntityManagerCreator.createSharedEntityManager(factory.getObject());
    }

    static void transact(EntityManager db, int propagation, Runnable work) {
        var manager = new JpaTransactionManager(db.getEntityManagerFactory());
        manager.setNestedTransactionAllowed(true);
        new TransactionTemplate(manager, new DefaultTransactionDefinition(propagation)).executeWithoutResult(status -> work.run());
    }

    static void block(Everywhere everywhere) {
        System.out.println("ok");
        RuntimeException last = null;
        for (String line; !(line = lines.nextLine()).equals("end"); ) {
            if (line.equals("raise")) throw new RuntimeException("raised");
            if (line.equals("reraise")) throw last;
            var words = (line + "  ").split(" ", 3);
            try {
                System.out.println("ok " + run(everywhere, words[0], words[1], words[2].strip()));
            } catch (RuntimeException error) {
                last = error;
                System.out.println(("error " + error + " " + NestedExceptionUtils.getRootCause(error)).replace('\n', ' '));
            }
        }
    }

    static Object run(Everywhere everywhere, String command, String word, String rest) {
        var db = databases.get(word);
        switch (command) {
            case "atomic" -> Everywhere.atomic(databases.get("orders"), Scenarios::block);
            case "accept" -> { return Everywhere.join(word.isEmpty() ? null : word, databases.get("orders"), Scenarios::block); }
            case "join" -> everywhere.join(databases.get("stock"), () -> block(everywhere));
            case "transaction" -> transact(db, TransactionTemplate.PROPAGATION_REQUIRED, () -> block(everywhere));
            case "savepoint" -> transact(db, TransactionTemplate.PROPAGATION_NESTED, () -> block(everywhere));
            case "write" -> {
                var note = new Note();
                note.n = Integer.parseInt(rest);
                db.persist(note);
            }
            case "outside" -> transact(db, TransactionTemplate.PROPAGATION_REQUIRES_NEW, () -> run(null, "write", word, rest));
            case "sql" -> db.createNativeQuery(rest).executeUpdate();
            case "rollback" -> new TransactionTemplate(new JpaTransactionManager(db.getEntityManagerFactory()))
                    .executeWithoutResult(status -> status.setRollbackOnly());
            case "hook" -> TransactionSynchronizationManager.registerSynchronization(new TransactionSynchronization() {
                @Override public void afterCommit() {
                    hooks.incrementAndGet();
                }
            });
            case "hooks" -> { return hooks.getAndSet(0); }
            case "context" -> { return everywhere.context(); }
            case "include" -> everywhere.include(word);
            default -> throw new AssertionError("unknown command " + command);
        }
        return "";
    }

    public static void main(String[] arguments) {
        block(null);
    }
}
