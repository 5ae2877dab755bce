package pactum.spring;

import java.sql.Connection;
import java.util.List;
import java.util.Set;
import java.util.concurrent.Callable;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.Executors;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.TimeoutException;
import java.util.concurrent.atomic.AtomicReference;
import javax.sql.DataSource;
import org.apache.commons.logging.Log;
import org.apache.commons.logging.LogFactory;
import org.springframework.dao.DataAccessException;
import org.springframework.jdbc.core.JdbcTemplate;

/** Asks the gateway whether a transaction has committed. */
final class Outcomes {
    private static final Log LOG = LogFactory.getLog(Outcomes.class);
    private static final Set<String> UNDECIDED = Set.of("pending", "unknown");
    private static final long PATIENCE_SECONDS = 10;
    private static final long PAUSE_MS = 50;

    private Outcomes() {}

    /**
     * Asks through all pools at once, and returns the first final answer. Each pool gets its own thread, because one
     * database may be down and JDBC cannot limit the wait for a connection.
     */
    static String ask(List<DataSource> pools, String receipt, boolean keepsAsking) {
        var lastAnswer = new AtomicReference<>("unknown");
        var questions = pools.stream().<Callable<String>>map(pool -> () -> {
            do {
                var answer = askOnce(pool, receipt);
                if (!UNDECIDED.contains(answer)) {
                    return answer;
                }
                lastAnswer.set(answer);
                Thread.sleep(PAUSE_MS);
            } while (keepsAsking);
            throw new TimeoutException();
        });

        var threads = Executors.newCachedThreadPool();
        try {
            return threads.invokeAny(questions.toList(), PATIENCE_SECONDS, TimeUnit.SECONDS);
        } catch (InterruptedException error) {
            Thread.currentThread().interrupt();
            return lastAnswer.get();
        } catch (ExecutionException | TimeoutException error) {
            return lastAnswer.get();
        } finally {
            threads.shutdownNow();
        }
    }

    private static String askOnce(DataSource pool, String receipt) {
        try {
            return new JdbcTemplate(pool).execute((Connection connection) ->
                    Branch.query(connection, Mysql.asText("SELECT pactum.outcome(?)", receipt)));
        } catch (DataAccessException error) {
            LOG.debug("Could not ask for the outcome of " + receipt, error);
            return "unknown";
        }
    }
}
