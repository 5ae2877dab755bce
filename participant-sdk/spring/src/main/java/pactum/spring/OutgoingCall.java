package pactum.spring;

import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.function.Function;
import org.springframework.util.Assert;

/** Passes the current transaction to a service, over any transport. Use it on the transaction's thread. */
public final class OutgoingCall {
    private final Transaction transaction;
    private final Map<String, String> headers = new HashMap<>();

    /**
     * Begins a call to a service. From now on, the current transaction commits through the gateway, even if it uses
     * only one database.
     */
    public OutgoingCall() {
        var resources = Resources.current();
        Assert.state(resources != null, "There is no transaction to pass on");
        transaction = resources.transaction;
        var context = transaction.context();
        if (context != null) {
            headers.put("pactum-context", context);
            headers.compute("traceparent", (name, absent) -> Traces.orCurrent(transaction.traceparent));
        }
    }

    /** Returns the headers for the request. */
    public Map<String, String> headers() {
        return Map.copyOf(headers);
    }

    /**
     * Reports that the call got no response. The service may still have taken locks, and so seen other commits. So
     * before its next statement in each database, the transaction waits until those commits are visible there.
     */
    public void failed() {
        transaction.used.forEach(branch -> branch.needsTurn = true);
    }

    /**
     * Reports the service's response. {@code response} maps a header's name to its values. Throws if the transaction
     * must abort.
     */
    public void completed(boolean isSuccess, Function<String, List<String>> response) {
        Assert.state(!transaction.isOver, "The transaction has ended before the response arrived");
        transaction.used.forEach(branch -> branch.needsTurn = true);

        var aborts = response.apply("pactum-aborted");
        if (!aborts.isEmpty()) {
            transaction.abortOfService = aborts.get(0);
            var reason = "a called service has answered: " + aborts.get(0);
            var isConflict = aborts.get(0).split(";", 2)[0].strip().equals("conflict");
            throw isConflict ? transaction.fail(Errors.conflict(reason)) : transaction.fail(reason);
        }

        var branches = String.join(",", response.apply("pactum-enlisted"));
        if (!branches.isBlank()) {
            transaction.enlisted.add(branches);
        } else if (isSuccess && !headers.isEmpty()) {
            throw transaction.fail("a called service has not joined, so it may have committed alone");
        }
    }
}
