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
    private static final Method TARGET = protectedMethod("determineTargetDataSource");

    private Routes() {}

    private static Method protectedMethod(String name) {
        var method = ReflectionUtils.findMethod(AbstractRoutingDataSource.class, name);
        ReflectionUtils.makeAccessible(Objects.requireNonNull(method, "Pactum does not support this Spring"));
        return method;
    }

    /** Returns the pool that a new connection would come from, or null if this DataSource does not route. */
    static @Nullable DataSource current(DataSource source) {
        var pool = Resources.poolOf(source);
        if (pool instanceof DelegatingDataSource wrapper && wrapper.getTargetDataSource() != null) {
            return current(wrapper.getTargetDataSource());
        }
        return pool instanceof AbstractRoutingDataSource
                ? (DataSource) ReflectionUtils.invokeMethod(TARGET, pool) : null;
    }

    /** Whether the present key leads to another pool than that of the branch's connection. */
    static boolean hasMoved(Branch branch) {
        return branch.route != null && current(branch.pool) != branch.route;
    }
}
