package driver;

import jakarta.persistence.EntityManager;
import jakarta.persistence.EntityManagerFactory;
import java.util.Map;
import javax.sql.DataSource;
import org.springframework.context.annotation.Bean;
import org.springframework.context.annotation.Configuration;
import org.springframework.context.annotation.Profile;
import org.springframework.data.jpa.repository.JpaRepository;
import org.springframework.data.jpa.repository.support.JpaRepositoryFactoryBean;
import org.springframework.orm.jpa.LocalContainerEntityManagerFactoryBean;
import org.springframework.orm.jpa.SharedEntityManagerCreator;
import org.springframework.orm.jpa.vendor.HibernateJpaVendorAdapter;

/**
 * Configures a JPA persistence unit and a repository for each database. The environment variable CACHE turns on
 * Hibernate's second-level cache.
 */
@Configuration
@Profile("jpa")
class Jpa {
    interface Notes extends JpaRepository<Note, Integer> {}

    @Bean
    LocalContainerEntityManagerFactoryBean ordersUnit(DataSource orders) {
        return unit("orders", orders);
    }

    @Bean
    LocalContainerEntityManagerFactoryBean stockUnit(DataSource stock) {
        return unit("stock", stock);
    }

    @Bean
    JpaRepositoryFactoryBean<Notes, Note, Integer> ordersNotes(EntityManagerFactory ordersUnit) {
        return repository(ordersUnit);
    }

    @Bean
    JpaRepositoryFactoryBean<Notes, Note, Integer> stockNotes(EntityManagerFactory stockUnit) {
        return repository(stockUnit);
    }

    private static LocalContainerEntityManagerFactoryBean unit(String name, DataSource pool) {
        var unit = new LocalContainerEntityManagerFactoryBean();
        unit.setPersistenceUnitName(name);
        unit.setDataSource(pool);
        unit.setPackagesToScan("driver");
        unit.setJpaVendorAdapter(new HibernateJpaVendorAdapter());
        unit.setJpaPropertyMap(Map.of(
                "hibernate.cache.use_second_level_cache", System.getenv("CACHE") != null,
                "hibernate.connection.provider_disables_autocommit", System.getenv("NO_AUTO_COMMIT") != null,
                "hibernate.cache.region_prefix", name));
        if (name.equals("stock")) {
            Tenants.configure(unit, pool);
        }
        return unit;
    }

    private static JpaRepositoryFactoryBean<Notes, Note, Integer> repository(EntityManagerFactory unit) {
        var repository = new JpaRepositoryFactoryBean<Notes, Note, Integer>(Notes.class) {
            // This override exists only to drop the inherited annotation @PersistenceContext. With that annotation,
            // Spring would look for a single persistence unit to inject, but there are two.
            @Override
            public void setEntityManager(EntityManager entities) {
                super.setEntityManager(entities);
            }
        };
        repository.setEntityManager(SharedEntityManagerCreator.createSharedEntityManager(unit));
        return repository;
    }
}
