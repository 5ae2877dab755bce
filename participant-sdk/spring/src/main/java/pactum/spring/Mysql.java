package pactum.spring;

import java.sql.Connection;
import java.sql.SQLException;
import java.util.regex.Pattern;

/**
 * What differs at MySQL and MariaDB. There pactum.enter begins the local transaction, and another call ends it. The
 * server refuses every other end.
 */
final class Mysql {
    static final String NOT_DECLARED = "MySQL cannot add a running transaction to a global one. Write "
            + "@Transactional(label = PactumTransactionManager.GLOBAL), or set pactum.always-global=true";

    /** Printable ASCII without quotes and backslashes. */
    private static final Pattern ARGUMENT = Pattern.compile("[ -~&&[^'\\\\]]*");

    /** MariaDB's number for a conflict of two writers. Its SQLSTATE says nothing. */
    private static final int RECORD_CHANGED = 1020;

    private Mysql() {}

    /** The driver has this name from the server's greeting. */
    static boolean isBehind(Connection connection) throws SQLException {
        var server = connection.getMetaData();
        var name = server == null ? null : server.getDatabaseProductName();
        return "MySQL".equals(name) || "MariaDB".equals(name);
    }

    /**
     * Puts the argument into a call, because the gateway sees no parameters at MySQL. An argument may come from another
     * service, and a valid one needs no escapes.
     */
    static String asText(String call, String argument) throws SQLException {
        if (!ARGUMENT.matcher(argument).matches()) {
            throw new SQLException("A receipt or a service's pactum-enlisted is invalid", "22023");
        }
        return call.replace("?", "'" + argument + "'");
    }

    static SQLException withState(SQLException error) {
        return error.getErrorCode() != RECORD_CHANGED ? error
                : new SQLException(error.getMessage(), "40001", RECORD_CHANGED, error);
    }
}
