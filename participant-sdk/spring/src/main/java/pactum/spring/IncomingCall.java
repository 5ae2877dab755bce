package pactum.spring;

import java.util.Map;
import java.util.regex.Pattern;
import org.jspecify.annotations.Nullable;
import org.springframework.transaction.TransactionStatus;
import org.springframework.util.Assert;

/** Joins a caller's transaction on the current thread, over any transport. Closing it rolls back unprepared work. */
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
        status = manager.getTransaction(null);
        transaction = Resources.current().transaction;
        transaction.join(context);
        transaction.traceparent = traceparent;
    }

    /** Whether the text has the form of a Pactum context. The gateway validates its fields. */
    static boolean isContext(String text) {
        return CONTEXT.matcher(text).matches();
    }

    /** Prepares the work, which the caller can then commit. Call it before you respond. */
    public void prepare() {
        manager.commit(status);
        isPrepared = true;
    }

    /** Returns the headers that the response must carry, even if the work has failed. */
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
