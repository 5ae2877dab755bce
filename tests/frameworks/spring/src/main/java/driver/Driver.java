package driver;

import com.zaxxer.hikari.HikariDataSource;
import java.util.List;
import java.util.Map;
import java.util.stream.Stream;
import javax.sql.DataSource;
import org.springframework.boot.SpringApplication;
import org.springframework.boot.autoconfigure.SpringBootApplication;
import org.springframework.boot.autoconfigure.condition.ConditionalOnProperty;
import org.springframework.boot.web.servlet.FilterRegistrationBean;
import org.springframework.context.annotation.Bean;
import org.springframework.context.support.GenericApplicationContext;
import org.springframework.jdbc.datasource.DelegatingDataSource;
import org.springframework.jdbc.datasource.DriverManagerDataSource;
import org.springframework.jdbc.datasource.lookup.AbstractRoutingDataSource;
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
    static final List<String[]> POOLS = Stream.of(System.getenv("POOLS").split(" ")).map(it -> it.split(":")).toList();

    /** The key of the bean `shards`. */
    static final ThreadLocal<String> SHARD = new ThreadLocal<>();

    public static void main(String[] arguments) {
        var application = new SpringApplication(Driver.class);
        application.addInitializers((GenericApplicationContext beans) -> {
            for (var fields : POOLS) {
                beans.registerBean(fields[0], DataSource.class, () -> {
                    var pool = pool(fields[1]);
                    if ("login".equals(Tenants.WAY) && fields[0].equals("stock")) {
                        return new DriverManagerDataSource(pool.getJdbcUrl(), "me", "secret");
                    }
                    pool.setMaximumPoolSize(Integer.parseInt(fields[2]));
                    // Tests of sizes must also hold behind a wrapper.
                    return fields[2].equals("3") ? new DelegatingDataSource(pool) : pool;
                });
            }
        });
        application.run(arguments);
    }

    static HikariDataSource pool(String database) {
        var pool = pool(System.getenv("GATEWAY_PORT"), database);
        var port = System.getenv("MYSQL_PORT_" + database);
        if (port != null) {
            var scheme = System.getenv().getOrDefault("MYSQL_DRIVER", System.getenv("MYSQL"));
            var tls = System.getenv("MYSQL_TLS") == null ? "" : scheme.equals("mysql") ? "REQUIRED" : "trust";
            var options = tls.isEmpty() ? "allowPublicKeyRetrieval=true" : "sslMode=" + tls;
            pool.setJdbcUrl("jdbc:" + scheme + "://127.0.0.1:" + port + "/" + database + "?" + options);
        }
        return pool;
    }

    private static HikariDataSource pool(String port, String database) {
        var pool = new HikariDataSource();
        pool.setJdbcUrl("jdbc:postgresql://127.0.0.1:" + port + "/" + database);
        pool.setUsername("me");
        pool.setPassword("secret");
        pool.setMaximumPoolSize(8);
        pool.setAutoCommit(System.getenv("NO_AUTO_COMMIT") == null);
        return pool;
    }

    @Bean
    DataSource shards() {
        var shards = new AbstractRoutingDataSource() {
            @Override
            protected Object determineCurrentLookupKey() {
                return SHARD.get();
            }
        };
        shards.setTargetDataSources(Map.of("third", pool("third"), "fourth", pool("fourth")));
        shards.setDefaultTargetDataSource(pool("third"));
        return shards;
    }

    /** Its class is final, so Spring cannot subclass it. */
    @Bean
    DataSource sealed() {
        return new Sealed(pool("fourth"));
    }

    static final class Sealed extends DelegatingDataSource {
        Sealed(DataSource target) {
            super(target);
        }
    }

    @Bean
    DataSource h2() {
        return new DriverManagerDataSource("jdbc:h2:mem:h2;DB_CLOSE_DELAY=-1");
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
    @ConditionalOnProperty("forgotten")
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
