package pactum.spring;

import java.util.Optional;

/**
 * A JPA persistence context. The interface has no JPA types, so the classes that use it can also be loaded in an
 * application without JPA.
 */
interface Entities {
    /** Makes its session, which chooses the tenant. If it has one, checks that a new one would choose the same. */
    void open();

    /** The identifier of its session's tenant, if it has one. */
    Optional<Object> tenant();

    /** Whether a second-level cache or a post-commit listener must learn whether this context's work has committed. */
    boolean needsOutcome();

    boolean isEmpty();

    boolean isRollbackOnly();

    void flush();

    void commit();

    void clear();

    void evictCache();

    void rollBack();

    void close(boolean hasCommitted);
}
