package pactum.spring;

import java.lang.reflect.Modifier;
import java.lang.reflect.Proxy;
import java.sql.Connection;
import java.sql.SQLException;
import java.util.List;
import java.util.stream.Stream;
import javax.sql.DataSource;
import org.aopalliance.intercept.MethodInterceptor;
import org.apache.commons.logging.Log;
import org.apache.commons.logging.LogFactory;
import org.jspecify.annotations.Nullable;
import org.springframework.aop.RawTargetAccess;
import org.springframework.aop.framework.ProxyFactory;
import org.springframework.beans.factory.config.BeanPostProcessor;
import org.springframework.core.InfrastructureProxy;
import org.springframework.jdbc.datasource.TransactionAwareDataSourceProxy;
import org.springframework.transaction.support.TransactionSynchronizationManager;
import org.springframework.util.ClassUtils;

/**
 * Wraps each DataSource bean, so that its connections join the current transaction. Libraries such as jOOQ call
 * getConnection themselves, and would otherwise commit alone. A wrapper is a subclass, so injection by type works.
 */
final class JoiningDataSources implements BeanPostProcessor {
    private static final Log LOG = LogFactory.getLog(JoiningDataSources.class);

    /** While it is set, it decides what the beans return on this thread. */
    private static final ThreadLocal<@Nullable Source> OVERRIDE = new ThreadLocal<>();

    /** Whether Hibernate takes a connection for work that must commit alone, such as that of a generator of ids. */
    static final ThreadLocal<Boolean> IS_ISOLATED = ThreadLocal.withInitial(() -> false);

    private final Settings.Meaning meaning;

    JoiningDataSources(Settings.Meaning meaning) {
        this.meaning = meaning;
    }

    /** Without RawTargetAccess, Spring's proxy would return itself in place of the pool. */
    public interface Wrapper extends InfrastructureProxy, RawTargetAccess {
        @Override
        Object getWrappedObject();
    }

    /** Provides a connection in place of a bean, given the pool behind that bean. */
    interface Source {
        Connection connect(DataSource pool) throws SQLException;
    }

    /** Work that asks a bean for a connection. */
    interface Work<E extends Exception> {
        void run() throws E;
    }

    static <E extends Exception> void with(Source source, Work<E> work) throws E {
        var outer = OVERRIDE.get();
        OVERRIDE.set(source);
        try {
            work.run();
        } finally {
            OVERRIDE.set(outer);
        }
    }

    @Override
    public Object postProcessAfterInitialization(Object bean, String name) {
        if (!(bean instanceof DataSource pool) || bean instanceof TransactionAwareDataSourceProxy
                || meaning == Settings.Meaning.SEPARATE) {
            return bean;
        }

        var type = ClassUtils.getUserClass(bean);
        var factory = new ProxyFactory(bean);
        factory.setProxyTargetClass(!Modifier.isPrivate(type.getModifiers()) && !Proxy.isProxyClass(type));
        if (factory.isProxyTargetClass() && !canSubclass(type)) {
            LOG.warn("Connections from getConnection() of the bean '" + name + "' commit alone, because its class or "
                    + "a method is final. Wrap it in a DelegatingDataSource.");
            return bean;
        }

        // Spring binds resources under the wrapped object, so code that has the pool itself finds them too.
        factory.addInterface(Wrapper.class);
        factory.addAdvice((MethodInterceptor) call -> switch (call.getMethod().getName()) {
            case "getWrappedObject" -> Resources.poolOf(pool);
            case "getConnection" -> call.getArguments().length == 0 ? connect(pool) : call.proceed();
            default -> call.proceed();
        });
        return factory.getProxy();
    }

    private static boolean canSubclass(Class<?> type) {
        return !Modifier.isFinal(type.getModifiers()) && Stream.of(type.getMethods()).noneMatch(
                method -> method.getDeclaringClass() != Object.class && Modifier.isFinal(method.getModifiers()));
    }

    private static Connection connect(DataSource pool) throws SQLException {
        var source = OVERRIDE.get();
        if (source != null) {
            return source.connect(pool);
        }

        var resources = IS_ISOLATED.get() ? null : Resources.current();
        for (var branch : resources == null ? List.<Branch>of() : resources.transaction.branches) {
            // Another manager may have suspended the branch.
            var bound = TransactionSynchronizationManager.getResource(pool);
            if (bound != null && bound == resources.holders.get(branch.pool)) {
                return JoiningConnection.of(resources, branch, pool);
            }
        }
        return pool.getConnection();
    }
}
