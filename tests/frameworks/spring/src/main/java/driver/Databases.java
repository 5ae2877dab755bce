package driver;

import jakarta.persistence.EntityManager;
import jakarta.persistence.EntityManagerFactory;
import java.util.HashMap;
import java.util.Map;
import javax.sql.DataSource;
import org.springframework.context.ApplicationContext;
import org.springframework.jdbc.core.JdbcTemplate;
import org.springframework.jdbc.core.simple.JdbcClient;
import org.springframework.jdbc.support.JdbcTransactionManager;
import org.springframework.orm.jpa.JpaTransactionManager;
import org.springframework.orm.jpa.SharedEntityManagerCreator;
import org.springframework.stereotype.Component;
import org.springframework.transaction.support.TransactionTemplate;

/**
 * Gives the Spring test service access to its two databases, `orders` and `stock`. It uses JPA if the Spring profile
 * `jpa` is active, and plain JDBC otherwise.
 */
@Component
class Databases {
    private final ApplicationContext beans;
    private final Map<String, EntityManager> entities = new HashMap<>();
    private final Map<String, TransactionTemplate> withoutPactum = new HashMap<>();

    Databases(ApplicationContext beans) {
        this.beans = beans;
        for (var fields : Driver.POOLS) {
            var db = fields[0];
            if (beans.containsBean(db + "Unit")) {
                var unit = beans.getBean(db + "Unit", EntityManagerFactory.class);
                entities.put(db, SharedEntityManagerCreator.createSharedEntityManager(unit));
                withoutPactum.put(db, new TransactionTemplate(new JpaTransactionManager(unit)));
            } else {
                withoutPactum.put(db, new TransactionTemplate(new JdbcTransactionManager(pool(db))));
            }
        }
    }

    DataSource pool(String db) {
        return beans.getBean(db, DataSource.class);
    }

    JdbcTemplate jdbc(String db) {
        return new JdbcTemplate(pool(db));
    }

    EntityManager entities(String db) {
        return entities.get(db);
    }

    void write(String db, int n) {
        if (entities.isEmpty()) {
            JdbcClient.create(pool(db)).sql("INSERT INTO notes (n) VALUES (?)").param(n).update();
        } else {
            var note = new Note();
            note.n = n;
            beans.getBean(db + "Notes", Jpa.Notes.class).save(note);
        }
    }

    /** Flushes and detaches all JPA entities. Pactum refuses a nested transaction while any entity is managed. */
    void detachEntities() {
        entities.values().forEach(EntityManager::flush);
        entities.values().forEach(EntityManager::clear);
    }

    void withOtherManager(String db, Runnable work) {
        withoutPactum.get(db).executeWithoutResult(status -> work.run());
    }

    void byHand(String inOrders, String inStock) {
        withOtherManager("orders", () -> {
            var context = call("orders", "SELECT pactum.enter(?)", "name=driver.Databases.byHand");
            jdbc("orders").execute(inOrders);
            var branches = withoutPactum.get("stock").execute(status -> {
                call("stock", "SELECT pactum.enter(?)", "context=" + context);
                jdbc("stock").execute(inStock);
                return call("stock", "SELECT pactum.finish(?)", "");
            });
            call("orders", "SELECT pactum.finish(?)", branches);
        });
    }

    private String call(String db, String sql, String argument) {
        return jdbc(db).queryForObject(sql, String.class, argument);
    }
}
