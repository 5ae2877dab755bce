package pactum.spring;

import org.springframework.transaction.UnexpectedRollbackException;

/** The transaction cannot commit, even if the application catches this exception. */
public final class TransactionAbortedException extends UnexpectedRollbackException {
    private static final long serialVersionUID = 1;

    TransactionAbortedException(String reason) {
        super("The transaction has aborted: " + reason);
    }

    TransactionAbortedException(String reason, Throwable cause) {
        this(reason);
        initCause(cause);
    }
}
