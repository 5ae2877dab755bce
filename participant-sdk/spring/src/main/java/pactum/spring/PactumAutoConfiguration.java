package pactum.spring;

import java.time.temporal.ChronoUnit;
import javax.sql.DataSource;
import org.springframework.beans.factory.ListableBeanFactory;
import org.springframework.beans.factory.SmartInitializingSingleton;
import org.springframework.boot.autoconfigure.AutoConfiguration;
import org.springframework.boot.autoconfigure.condition.AnyNestedCondition;
import org.springframework.boot.autoconfigure.condition.ConditionalOnBean;
import org.springframework.boot.autoconfigure.condition.ConditionalOnMissingBean;
import org.springframework.boot.convert.DurationStyle;
import org.springframework.context.annotation.Bean;
import org.springframework.context.annotation.Conditional;
import org.springframework.context.annotation.Primary;
import org.springframework.core.env.Environment;

/** Replaces Spring Boot's transaction manager. */
@AutoConfiguration(beforeName = {
    "org.springframework.boot.hibernate.autoconfigure.HibernateJpaAutoConfiguration",
    "org.springframework.boot.jdbc.autoconfigure.DataSourceTransactionManagerAutoConfiguration",
    "org.springframework.boot.transaction.autoconfigure.TransactionAutoConfiguration",
}, afterName = "org.springframework.boot.jdbc.autoconfigure.DataSourceAutoConfiguration")
@Conditional(PactumAutoConfiguration.HasDatabase.class)
public final class PactumAutoConfiguration {
    /** Without a database, as in a test of the web layer, the package does nothing. */
    static final class HasDatabase extends AnyNestedCondition {
        HasDatabase() {
            super(ConfigurationPhase.REGISTER_BEAN);
        }

        @ConditionalOnBean(DataSource.class)
        static final class Jdbc {}

        @ConditionalOnBean(type = "jakarta.persistence.EntityManagerFactory")
        static final class Jpa {}
    }

    @Bean
    static JoiningDataSources pactumDataSources(Environment environment) {
        return new JoiningDataSources(Settings.Meaning.of(environment));
    }

    @Bean
    SmartInitializingSingleton pactumStartupCheck(PactumTransactionManager manager, ListableBeanFactory beans) {
        return () -> manager.engine.refuseOtherManagers(beans);
    }

    /**
     * Creates the primary transaction manager, even if the application has a manager of another type. Under that other
     * manager, the databases would commit separately.
     */
    @Bean
    @Primary
    @ConditionalOnMissingBean
    PactumTransactionManager transactionManager(ListableBeanFactory beans, Environment environment) {
        var manager = new PactumTransactionManager(beans);
        var timeout = environment.getProperty("spring.transaction.default-timeout");
        if (timeout != null) {
            manager.setDefaultTimeout((int) DurationStyle.detectAndParse(timeout, ChronoUnit.SECONDS).toSeconds());
        }
        return manager;
    }

    @Bean
    @ConditionalOnMissingBean
    PactumTemplate pactumTemplate(PactumTransactionManager manager) {
        return new PactumTemplate(manager);
    }
}
