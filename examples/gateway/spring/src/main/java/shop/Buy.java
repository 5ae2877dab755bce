package shop;

import jakarta.persistence.*;
import org.springframework.orm.jpa.SharedEntityManagerCreator;

/** mvn package && java -jar target/buy.jar lamp: orders an item and takes it out of stock, or does neither. */
public class Buy {
    @Entity
    @Table(name = "orders")
    static class Order {
        @Id @GeneratedValue(strategy = GenerationType.IDENTITY) Long id;
        String item;
    }

    @Entity
    @Table(name = "items")
    static class Item {
        @Id String name;
        int pieces;
    }

    static EntityManager open(String database, Class<?> entity) {
        var port = System.getenv().getOrDefault("GATEWAY_PORT", "7602");
        return SharedEntityManagerCreator.createSharedEntityManager(new PersistenceConfiguration(database)
                .property(PersistenceConfiguration.JDBC_URL, "jdbc:postgresql://127.0.0.1:" + port + "/" + database)
                .property(PersistenceConfiguration.JDBC_USER, "me")
                .property(PersistenceConfiguration.JDBC_PASSWORD, "secret")
                .managedClass(entity)
                .createEntityManagerFactory());
    }

    public static void main(String[] arguments) {
        EntityManager orders = open("orders_strict", Order.class), stock = open("stock_strict", Item.class);
        var order = new Order();
        order.item = arguments[0];
        Everywhere.atomic(orders, everywhere -> {
            orders.persist(order);
            everywhere.join(stock, () -> stock.find(Item.class, order.item, LockModeType.PESSIMISTIC_WRITE).pieces--);
        });
        System.out.println("bought a " + order.item);
    }
}
