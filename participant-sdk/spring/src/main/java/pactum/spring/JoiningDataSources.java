package pactum.spring;

import java.lang.reflect.Modifier;
import java.sql.Connection;
import java.sql.SQLException;
import java.util.List;
import java.util.stream.Stream;
import javax.sql.DataSource;
import org.aopalliance.intercept.MethodInterceptor;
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
        Connection connect(Login login, DataSource pool) throws SQLException;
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

    /** Hibernate gets the transaction's connection through a wrapper, even if its DataSource is no bean. */
    @Override
    public Object postProcessBeforeInitialization(Object bean, String name) {
        if (Engine.HAS_JPA) {
            JpaUnit.wrapSource(bean, pool -> pool instanceof Wrapper ? pool : wrap(pool, false));
        }
        return bean;
    }

    @Override
    public Object postProcessAfterInitialization(Object bean, String name) {
        if (!(bean instanceof DataSource pool) || bean instanceof TransactionAwareDataSourceProxy
                || meaning == Settings.Meaning.SEPARATE) {
            return bean;
        }
        return wrap(pool, canSubclass(ClassUtils.getUserClass(bean)));
    }

    /** A wrapper that is no subclass has only the pool's interfaces. An injection by its class then fails the start. */
    private DataSource wrap(DataSource pool, boolean isSubclass) {
        var factory = new ProxyFactory(pool);
        factory.setProxyTargetClass(isSubclass);

        // Spring binds resources under the wrapped object, so code that has the pool itself finds them too.
        factory.addInterface(Wrapper.class);
        factory.addAdvice((MethodInterceptor) call -> switch (call.getMethod().getName()) {
            case "getWrappedObject" -> Resources.poolOf(pool);
            case "getConnection" -> switch (call.getArguments().length) {
                case 0 -> connect(Login.OF_POOL, pool);
                case 2 -> connect(new Login((String) call.getArguments()[0], (String) call.getArguments()[1]), pool);
                default -> call.proceed();
            };
            default -> call.proceed();
        });
        return (DataSource) factory.getProxy();
    }

    private static boolean canSubclass(Class<?> type) {
        var isOpen = !Modifier.isFinal(type.getModifiers()) && !Modifier.isPrivate(type.getModifiers());
        return isOpen && Stream.of(type.getMethods()).noneMatch(
                method -> method.getDeclaringClass() != Object.class && Modifier.isFinal(method.getModifiers()));
    }

    private Connection connect(Login login, DataSource pool) throws SQLException {
        var source = OVERRIDE.get();
        if (source != null) {
            return source.connect(login, pool);
        }

        var resources = IS_ISOLATED.get() || meaning == Settings.Meaning.SEPARATE ? null : Resources.current();
        for (var branch : resources == null ? List.<Branch>of() : resources.transaction.branches) {
            // Another manager may have suspended the branch.
            var bound = TransactionSynchronizationManager.getResource(pool);
            if (bound != null && bound == resources.holders.get(branch.pool)) {
                if (!login.equals(Login.OF_POOL) && !login.equals(branch.login)) {
                    throw resources.transaction.fail("a connection with " + login + " would commit alone. Give that "
                            + "login a DataSource bean of its own, or use the propagation NOT_SUPPORTED");
                }
                return JoiningConnection.of(resources, branch, pool);
            }
        }
        return login.connect(pool);
    }
}
