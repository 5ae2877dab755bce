package pactum.spring;

import org.springframework.transaction.TransactionException;

/** The transaction may have committed, so running it again could do its work twice. */
public final class OutcomeUnknownException extends TransactionException {
    private static final long serialVersionUID = 1;

    private final String receipt;

    OutcomeUnknownException(String receipt, Throwable cause) {
        super("The transaction may have committed. Ask for its outcome with the receipt " + receipt, cause);
        this.receipt = receipt;
    }

    /**
     * Returns the receipt, with which {@link PactumTransactionManager#outcome} finds out whether the work committed.
     */
    public String getReceipt() {
        return receipt;
    }
}
