package pactum.spring;

import java.util.Map;
import java.util.regex.Pattern;
import org.jspecify.annotations.Nullable;
import org.springframework.transaction.TransactionStatus;
import org.springframework.util.Assert;

/**
 * Joins a calling service's transaction on the current thread, over any transport. Closing this object rolls the work
 * back, unless {@link #prepare} has succeeded.
 */
public final class IncomingCall implements AutoCloseable {
    private static final Pattern CONTEXT = Pattern.compile("\\w+-\\w+-\\d+");

    private final PactumTransactionManager manager;
    private final TransactionStatus status;
    private final Transaction transaction;
    private boolean isPrepared;

    /** Joins the transaction. The arguments are the values of the request's headers pactum-context and traceparent. */
    public IncomingCall(PactumTransactionManager manager, String context, @Nullable String traceparent) {
        Assert.isTrue(isContext(context), "The header pactum-context is invalid");
        Assert.state(Resources.current() == null, "A caller's transaction cannot be joined inside another one");

        this.manager = manager;
        status = manager.begin(null);
        transaction = Resources.current().transaction;
        transaction.join(context);
        transaction.traceparent = traceparent;
    }

    /**
     * Whether the text has the form of the header pactum-context, which names a transaction. The gateway validates its
     * fields.
     */
    static boolean isContext(String text) {
        return CONTEXT.matcher(text).matches();
    }

    /**
     * Prepares this service's database work, so that the calling service can commit it. Call this method before you
     * respond.
     */
    public void prepare() {
        try {
            manager.commit(status);
        } catch (RuntimeException error) {
            transaction.fail(error);
            throw error;
        }
        isPrepared = true;
    }

    /** Returns the headers that this service must add to its response, even if its work has failed. */
    public Map<String, String> headers() {
        if (isPrepared) {
            return Map.of("pactum-enlisted", transaction.finished);
        }

        var abort = transaction.abortOfService;
        if (abort == null && (transaction.conflict != null || Errors.isConflict(transaction.failure))) {
            abort = "conflict; the service has met a concurrent transaction";
        }
        return abort == null ? Map.of() : Map.of("pactum-aborted", abort, "pactum-enlisted", "too-many");
    }

    @Override
    public void close() {
        if (!status.isCompleted()) {
            manager.rollback(status);
        }
    }
}
