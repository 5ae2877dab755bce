package pactum.spring;

import java.time.temporal.ChronoUnit;
import org.springframework.beans.factory.ListableBeanFactory;
import org.springframework.boot.autoconfigure.AutoConfiguration;
import org.springframework.boot.autoconfigure.condition.ConditionalOnMissingBean;
import org.springframework.boot.convert.DurationStyle;
import org.springframework.context.annotation.Bean;
import org.springframework.context.annotation.Primary;
import org.springframework.core.env.Environment;

/**
 * Replaces Spring Boot's transaction manager. The list names the auto-configurations that must run after this one:
 * first with their names in Spring Boot 4, and then with those in Spring Boot 3.
 */
@AutoConfiguration(beforeName = {
    "org.springframework.boot.hibernate.autoconfigure.HibernateJpaAutoConfiguration",
    "org.springframework.boot.jdbc.autoconfigure.DataSourceTransactionManagerAutoConfiguration",
    "org.springframework.boot.transaction.autoconfigure.TransactionAutoConfiguration",
    "org.springframework.boot.autoconfigure.orm.jpa.HibernateJpaAutoConfiguration",
    "org.springframework.boot.autoconfigure.jdbc.DataSourceTransactionManagerAutoConfiguration",
    "org.springframework.boot.autoconfigure.transaction.TransactionAutoConfiguration",
})
public final class PactumAutoConfiguration {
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
