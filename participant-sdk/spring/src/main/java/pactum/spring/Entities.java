package pactum.spring;

/** A persistence context. This interface lets the other classes load in an application without JPA. */
interface Entities {
    /** Whether a second-level cache or a post-commit listener relies on knowing what this context commits. */
    boolean needsOutcome();

    boolean isEmpty();

    boolean isRollbackOnly();

    void flush();

    void commit();

    void clear();

    void evictCache();

    void rollBack();

    void close();
}
