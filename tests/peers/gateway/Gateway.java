import java.lang.reflect.InvocationHandler;
import java.lang.reflect.Proxy;
import java.sql.Connection;
import java.sql.DriverManager;
import java.sql.SQLException;
import java.util.concurrent.ArrayBlockingQueue;
import java.util.concurrent.BlockingQueue;
import javax.sql.DataSource;

/**
 * Makes the calls of the Spring package for a transaction that uses PostgreSQL and then MySQL. With the argument
 * {@code plain}, it makes none, and each statement commits by itself.
 */
final class Gateway implements Load.Manager {
    /** The connections of one transaction. */
    private record Pair(Connection root, Connection joined) {}

    private final boolean isPlain;
    private final ThreadLocal<Pair> held = new ThreadLocal<>();
    private BlockingQueue<Pair> idle;
    private String rootUrl;

    private Gateway(boolean isPlain) {
        this.isPlain = isPlain;
    }

    public static void main(String[] arguments) {
        Load.serve(() -> new Gateway(arguments.length > 0));
    }

    @Override
    public Load.Pool open(String name, String url, int connections) throws SQLException {
        if (url.startsWith("jdbc:postgresql:")) {
            rootUrl = url;
            return new Load.Pool(proxy(DataSource.class, (it, method, arguments) -> lend(held.get().root)), () -> {});
        }

        idle = new ArrayBlockingQueue<>(connections);
        while (idle.size() < connections) {
            var root = DriverManager.getConnection(rootUrl);
            root.setAutoCommit(isPlain);
            idle.add(new Pair(root, DriverManager.getConnection(url)));
        }
        return new Load.Pool(proxy(DataSource.class, (it, method, arguments) -> lend(held.get().joined)), this::close);
    }

    private void close() {
        for (var pair : idle) {
            try {
                pair.root.close();
                pair.joined.close();
            } catch (SQLException error) {
                throw new IllegalStateException(error);
            }
        }
    }

    private static Connection lend(Connection connection) {
        return proxy(Connection.class,
                (it, method, arguments) -> method.getName().equals("close") ? null : method.invoke(connection, arguments));
    }

    private static <T> T proxy(Class<T> type, InvocationHandler handler) {
        return type.cast(Proxy.newProxyInstance(Gateway.class.getClassLoader(), new Class<?>[] {type}, handler));
    }

    @Override
    public void begin() throws InterruptedException {
        held.set(idle.take());
    }

    @Override
    public void turnToSecondBank() throws SQLException {
        if (!isPlain) {
            call(held.get().joined, "enter('context=" + callRoot("enter(?)", "") + "')");
        }
    }

    @Override
    public void commit() throws SQLException {
        var pair = held.get();
        try {
            if (!isPlain) {
                var enlisted = call(pair.joined, "finish('')");
                call(pair.joined, "commit()");
                callRoot("finish(?)", enlisted);
                pair.root.commit();
            }
        } finally {
            idle.add(pair);
        }
    }

    @Override
    public void rollback() throws SQLException {
        var pair = held.get();
        try {
            call(pair.joined, "roll_back()");
            pair.root.rollback();
        } finally {
            idle.add(pair);
        }
    }

    private String callRoot(String call, String argument) throws SQLException {
        try (var statement = held.get().root.prepareStatement("SELECT pactum." + call)) {
            statement.setString(1, argument);
            var rows = statement.executeQuery();
            rows.next();
            return rows.getString(1);
        }
    }

    private static String call(Connection connection, String call) throws SQLException {
        try (var statement = connection.createStatement()) {
            var rows = statement.executeQuery("SELECT pactum." + call);
            rows.next();
            return rows.getString(1);
        }
    }
}
