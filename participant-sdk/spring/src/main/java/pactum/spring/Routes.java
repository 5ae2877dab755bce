package pactum.spring;

import java.lang.reflect.Method;
import java.util.Objects;
import javax.sql.DataSource;
import org.jspecify.annotations.Nullable;
import org.springframework.jdbc.datasource.DelegatingDataSource;
import org.springframework.jdbc.datasource.lookup.AbstractRoutingDataSource;
import org.springframework.util.ReflectionUtils;

/** Finds out where a routing DataSource leads. Its key, such as a tenant, can change during a transaction. */
final class Routes {
    private static final Method TARGET = Objects.requireNonNull(
            ReflectionUtils.findMethod(AbstractRoutingDataSource.class, "determineTargetDataSource"));

    static {
        ReflectionUtils.makeAccessible(TARGET);
    }

    private Routes() {}

    /** Returns the pool that a new connection would come from, or null if this DataSource does not route. */
    static @Nullable DataSource current(DataSource source) {
        var pool = Resources.poolOf(source);
        if (pool instanceof DelegatingDataSource wrapper && wrapper.getTargetDataSource() != null) {
            return current(wrapper.getTargetDataSource());
        }
        return pool instanceof AbstractRoutingDataSource
                ? (DataSource) ReflectionUtils.invokeMethod(TARGET, pool) : null;
    }
}
