package pactum.spring;

import java.sql.SQLException;
import java.util.Objects;
import org.jspecify.annotations.Nullable;

/**
 * The schema of a branch's connection. Without Pactum, each of its users would have a connection of its own. So each
 * gets the schema that it has chosen with setSchema, and the pool gets its own back.
 */
final class Schemas {
    private final Branch branch;

    /** The schema that the connection has. Null stands for that of the pool. */
    private @Nullable String current;
    private @Nullable String ofPool;
    private boolean wasChanged;
    private boolean isUnknown;

    Schemas(Branch branch) {
        this.branch = branch;
    }

    void select(@Nullable String schema) throws SQLException {
        if (Objects.equals(schema, current) && !isUnknown || branch.hasFailed()) {
            return;
        }
        var connection = branch.connection();
        if (!wasChanged) {
            // getSchema would return only the first schema of the path.
            ofPool = branch.isPostgres() ? Branch.query(connection, "SHOW search_path") : connection.getSchema();
            wasChanged = true;
        }
        if (schema == null && branch.isPostgres()) {
            branch.call("SELECT set_config('search_path', ?, false)", ofPool);
        } else {
            connection.setSchema(schema == null ? ofPool : schema);
        }
        current = schema;
        isUnknown = false;
    }

    /** A rollback may have undone the last change. */
    void forget() {
        isUnknown = wasChanged;
    }

    /** Gives the connection the schema of its pool. Its transaction has ended. */
    void restore() throws SQLException {
        if (wasChanged) {
            branch.connection().setAutoCommit(true);
            forget();
            select(null);
            wasChanged = false;
        }
    }
}
