package pactum.spring;

/**
 * The transaction has committed, and then an afterCommit hook has met a conflict. That conflict is a suppressed
 * exception and not the cause, because retry policies look at causes, and would repeat the committed work.
 */
public final class AfterCommitException extends RuntimeException {
    private static final long serialVersionUID = 1;

    AfterCommitException(RuntimeException conflict) {
        super("The transaction has committed, but a hook has failed: " + conflict);
        addSuppressed(conflict);
    }
}
