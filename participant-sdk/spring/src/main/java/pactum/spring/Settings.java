package pactum.spring;

import java.util.List;
import java.util.Objects;
import java.util.stream.Stream;
import javax.sql.DataSource;
import org.jspecify.annotations.Nullable;
import org.springframework.beans.factory.ListableBeanFactory;
import org.springframework.core.env.Environment;
import org.springframework.core.env.StandardEnvironment;

/**
 * The application's properties for this package.
 *
 * @param isWithoutGateway whether the databases commit one after the other, which is only for tests
 * @param independent the data sources that take no part in transactions
 */
record Settings(boolean isWithoutGateway, List<DataSource> independent) {
    static Settings of(ListableBeanFactory beans) {
        var environment = beans.getBeanProvider(Environment.class).getIfUnique(StandardEnvironment::new);
        var line = environment.getProperty("pactum.independent", String[].class, new String[0]);
        var list = Stream.iterate(0, index -> index + 1)
                .map(index -> environment.getProperty("pactum.independent[" + index + "]")).takeWhile(Objects::nonNull);
        var names = Stream.concat(Stream.of(line), list);
        return new Settings(environment.getProperty("pactum.without-gateway", Boolean.class, false),
                names.map(name -> Resources.poolOf(beans.getBean(name, DataSource.class))).toList());
    }

    /** Whether a DataSource or an EntityManagerFactory takes no part. */
    boolean isIndependent(@Nullable Object resource) {
        var pool = Resources.poolBehind(resource);
        return pool != null && independent.contains(pool);
    }
}
