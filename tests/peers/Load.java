import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.io.PrintStream;
import java.sql.Connection;
import java.sql.PreparedStatement;
import java.sql.SQLException;
import java.util.ArrayList;
import java.util.List;
import java.util.Locale;
import java.util.concurrent.Callable;
import java.util.concurrent.Executors;
import java.util.concurrent.Future;
import java.util.concurrent.ThreadLocalRandom;
import java.util.concurrent.atomic.AtomicReference;
import java.util.concurrent.atomic.LongAdder;
import java.util.regex.Pattern;
import java.util.stream.Stream;
import javax.sql.DataSource;

/**
 * Makes the transfers of {@code pactum bench transfer} with a transaction manager.
 *
 * <p>Reads lines from standard input: the JDBC URLs of the two banks; a transaction's statements, separated by
 * semicolons, each behind the number of its bank; and then for each measurement
 * {@code IN_FLIGHT WARM_UP_MS MEASURE_MS}. Reports have the form of {@code pactum bench-child}. The process ends with
 * its standard input.
 */
final class Load {
    /** What differs between the transaction managers. */
    interface Manager {
        /** Opens a pool of connections to a bank. All of them connect now, so that no measurement includes this. */
        Pool open(String name, String url, int connections) throws Exception;

        void begin() throws Exception;

        /** Is called before the first statement in the second bank. */
        default void turnToSecondBank() throws Exception {}

        void commit() throws Exception;

        void rollback() throws Exception;
    }

    /** A pool whose connections take part in the current transaction. */
    record Pool(DataSource source, Runnable close) {}

    /** A statement in the form of JDBC. Its parameters are the amount where {@code isAmount} is true, else the account. */
    private record Step(int bank, String sql, List<Boolean> isAmount) {
        private static final Pattern PARAMETER = Pattern.compile("\\$([12])");

        static List<Step> script(String line) {
            return Stream.of(line.split(";")).map(Step::of).toList();
        }

        static Step of(String text) {
            String sql = text.substring(1);
            var isAmount = PARAMETER.matcher(sql).results().map(found -> found.group(1).equals("1"));
            return new Step(text.charAt(0) - '0', PARAMETER.matcher(sql).replaceAll("?"), isAmount.toList());
        }
    }

    private static final int ACCOUNTS = 100_000;
    private static final int CONNECTIONS_MAX = 64;

    private final Manager manager;
    private final Pool[] pools;
    private final List<Step> script;
    private final int inFlight;
    /** The measured time, in the nanoseconds of {@link System#nanoTime}. */
    private final long begin;
    private final long end;
    private final LongAdder doneInAll = new LongAdder();
    private final LongAdder errors = new LongAdder();
    private final AtomicReference<String> firstError = new AtomicReference<>();

    private Load(
            Manager manager, Pool[] pools, List<Step> script, int inFlight, long warmUpMs, long measureMs) {
        this.manager = manager;
        this.pools = pools;
        this.script = script;
        this.inFlight = inFlight;
        begin = System.nanoTime() + warmUpMs * 1_000_000;
        end = begin + measureMs * 1_000_000;
    }

    /** Starts a transaction manager, and carries out the commands on standard input. */
    static void serve(Callable<Manager> start) {
        PrintStream reports = System.out;
        System.setOut(System.err); // Some libraries print to standard output.
        int status = 0;
        try {
            Manager manager = start.call();
            var commands = new BufferedReader(new InputStreamReader(System.in));
            String[] banks = {commands.readLine(), commands.readLine()};
            var script = Step.script(commands.readLine());
            reports.println("{\"ready\": {}}");
            for (String line = commands.readLine(); line != null; line = commands.readLine()) {
                String[] words = line.split(" ");
                int inFlight = Integer.parseInt(words[0]);
                var pools = new Pool[banks.length];
                for (int bank = 0; bank < banks.length; bank++) {
                    pools[bank] = manager.open("bank-" + bank, banks[bank], Math.min(inFlight, CONNECTIONS_MAX));
                }
                var load = new Load(
                        manager, pools, script, inFlight, Long.parseLong(words[1]), Long.parseLong(words[2]));
                String measured = load.run(reports);
                for (var pool : pools) {
                    pool.close().run();
                }
                reports.println(measured);
            }
        } catch (Throwable error) {
            error.printStackTrace();
            reports.println("{\"failed\": {\"error\": " + quoted(error.toString()) + "}}");
            status = 1;
        }
        System.exit(status); // Threads of the transaction manager may still run.
    }

    private String run(PrintStream reports) throws Exception {
        var workers = Executors.newFixedThreadPool(inFlight);
        var results = new ArrayList<Future<List<Long>>>();
        for (int i = 0; i < inFlight; i++) {
            int place = i;
            results.add(workers.submit(() -> work(place)));
        }
        Thread.sleep(Math.max(0, (begin - System.nanoTime()) / 1_000_000));
        reports.println("\"began\"");
        Thread.sleep(Math.max(0, (end - System.nanoTime()) / 1_000_000));
        reports.println("\"ending\"");
        var latencies = new ArrayList<Long>();
        for (var result : results) {
            latencies.addAll(result.get());
        }
        workers.shutdown();
        latencies.sort(null);
        String form = "{\"ended\": {\"seconds\": %.6f, \"done\": %d, \"done_in_all\": %d, \"errors\": %d,"
                + " \"first_error\": %s, \"p50_ms\": %.3f, \"p99_ms\": %.3f}}";
        return String.format(
                Locale.ROOT,
                form,
                (end - begin) / 1e9,
                latencies.size(),
                doneInAll.sum(),
                errors.sum(),
                quoted(firstError.get()),
                quantileMs(latencies, 0.5),
                quantileMs(latencies, 0.99));
    }

    /** Makes one transfer after another. Returns the latencies of those that ended in the measured time. */
    private List<Long> work(int place) throws InterruptedException {
        var latencies = new ArrayList<Long>();
        for (long began = System.nanoTime(); began < end; began = System.nanoTime()) {
            try {
                transfer(place);
            } catch (Exception error) {
                errors.increment();
                firstError.compareAndSet(null, error.toString());
                Thread.sleep(10); // Errors may come at once. Without a pause this loop would take all processor time.
                continue;
            }
            doneInAll.increment();
            long now = System.nanoTime();
            if (now >= begin && now < end) {
                latencies.add(now - began);
            }
        }
        return latencies;
    }

    private void transfer(int place) throws Exception {
        var random = ThreadLocalRandom.current();
        long amount = random.nextInt(1, 101) * (random.nextBoolean() ? 1 : -1);
        manager.begin();
        long[] accounts = {account(place), account(place)};
        try (Connection first = pools[0].source().getConnection();
                Connection second = pools[1].source().getConnection()) {
            boolean hasTurned = false;
            for (Step step : script) {
                boolean isFirst = step.bank() == 0;
                if (!isFirst && !hasTurned) {
                    manager.turnToSecondBank();
                    hasTurned = true;
                }
                execute(step, isFirst ? first : second, accounts[step.bank()], isFirst ? -amount : amount);
            }
        } catch (Exception error) {
            manager.rollback();
            throw error;
        }
        manager.commit();
    }

    /** Draws an account. Each worker has its own, so that no transfer waits for another's locks. */
    private long account(int place) {
        return (long) ThreadLocalRandom.current().nextInt(ACCOUNTS / inFlight) * inFlight + place + 1;
    }

    private static void execute(Step step, Connection bank, long account, long amount) throws SQLException {
        try (PreparedStatement statement = bank.prepareStatement(step.sql())) {
            for (int i = 0; i < step.isAmount().size(); i++) {
                statement.setLong(i + 1, step.isAmount().get(i) ? amount : account);
            }
            boolean isQuery = statement.execute();
            if (isQuery ? !statement.getResultSet().next() : statement.getUpdateCount() != 1) {
                throw new SQLException("no row was found: " + step.sql());
            }
        }
    }

    private static double quantileMs(List<Long> sorted, double quantile) {
        return sorted.isEmpty() ? 0 : sorted.get((int) (sorted.size() * quantile)) / 1e6;
    }

    private static String quoted(String text) {
        return text == null ? "null" : '"' + text.replaceAll("[\"\\\\\\p{Cntrl}]", " ") + '"';
    }
}
