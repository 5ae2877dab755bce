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
 * @param isWithoutGateway whether databases without a gateway may commit one after the other, which is only for tests
 * @param isAlwaysGlobal whether each transaction counts as if it had the label {@link PactumTransactionManager#GLOBAL}
 * @param meaning what getConnection() means in a transaction
 * @param independent the data sources that take no part in transactions
 */
record Settings(boolean isWithoutGateway, boolean isAlwaysGlobal, Meaning meaning, List<DataSource> independent) {
    static final String GET_CONNECTION = "pactum.get-connection";

    /** The values of that property. The README describes them. */
    enum Meaning {
        JOIN, SAVEPOINT, SEPARATE;

        static Meaning of(Environment environment) {
            var text = environment.getProperty(GET_CONNECTION, "join");
            return Stream.of(values())
                    .filter(value -> value.name().equalsIgnoreCase(text.strip())).findAny().orElseThrow(
                            () -> new IllegalStateException(GET_CONNECTION + " must be join, savepoint or separate"));
        }
    }

    static Settings of(ListableBeanFactory beans) {
        var environment = beans.getBeanProvider(Environment.class).getIfUnique(StandardEnvironment::new);
        var line = environment.getProperty("pactum.independent", String[].class, new String[0]);
        var list = Stream.iterate(0, index -> index + 1)
                .map(index -> environment.getProperty("pactum.independent[" + index + "]")).takeWhile(Objects::nonNull);
        var names = Stream.concat(Stream.of(line), list);
        return new Settings(environment.getProperty("pactum.without-gateway", Boolean.class, false),
                environment.getProperty("pactum.always-global", Boolean.class, false), Meaning.of(environment),
                names.map(name -> Resources.poolOf(beans.getBean(name, DataSource.class))).toList());
    }

    /** Whether a DataSource or an EntityManagerFactory takes no part. */
    boolean isIndependent(@Nullable Object resource) {
        var pool = Resources.poolBehind(resource);
        return pool != null && independent.contains(pool);
    }
}
