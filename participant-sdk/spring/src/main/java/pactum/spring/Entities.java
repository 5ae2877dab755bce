package pactum.spring;

/**
 * A JPA persistence context. The interface has no JPA types, so the classes that use it can also be loaded in an
 * application without JPA.
 */
interface Entities {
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
