package driver;

import com.zaxxer.hikari.HikariDataSource;
import javax.sql.DataSource;
import org.springframework.boot.SpringApplication;
import org.springframework.boot.autoconfigure.SpringBootApplication;
import org.springframework.boot.web.servlet.FilterRegistrationBean;
import org.springframework.context.annotation.Bean;
import org.springframework.jdbc.support.JdbcTransactionManager;
import org.springframework.resilience.annotation.EnableResilientMethods;
import pactum.spring.PactumFilter;
import pactum.spring.PactumTransactionManager;

/**
 * The driver for Spring: a small web service that uses Pactum's Spring package. A test sends it steps, which are JSON
 * instructions such as "insert a row", and the driver runs them. The active Spring profile, `jpa` or `jdbc`, chooses
 * how the driver accesses its databases.
 */
@SpringBootApplication
@EnableResilientMethods
public class Driver {
    public static void main(String[] arguments) {
        SpringApplication.run(Driver.class, arguments);
    }

    static HikariDataSource pool(String database) {
        return pool(System.getenv("GATEWAY_PORT"), database);
    }

    private static HikariDataSource pool(String port, String database) {
        var pool = new HikariDataSource();
        pool.setJdbcUrl("jdbc:postgresql://127.0.0.1:" + port + "/" + database);
        pool.setUsername("me");
        pool.setPassword("secret");
        pool.setMaximumPoolSize(8);
        return pool;
    }

    @Bean
    DataSource orders() {
        return pool(System.getenv("ORDERS"));
    }

    @Bean
    DataSource stock() {
        return pool(System.getenv("STOCK"));
    }

    /** Bypasses the gateway, as a replica would. */
    @Bean
    HikariDataSource direct() {
        return pool(System.getenv("DIRECT_PORT"), "third");
    }

    /** The property pactum.independent names this bean. */
    @Bean
    DataSource audit() {
        return pool(System.getenv("DIRECT_PORT"), "fourth");
    }

    @Bean
    JdbcTransactionManager forgottenManager(HikariDataSource direct) {
        return new JdbcTransactionManager(direct);
    }

    @Bean
    FilterRegistrationBean<PactumFilter> pactumFilter(PactumTransactionManager manager) {
        var registration = new FilterRegistrationBean<>(new PactumFilter(manager));
        registration.addUrlPatterns("/join/*");
        return registration;
    }
}
