package pactum.spring;

import java.sql.Connection;
import java.sql.SQLException;
import javax.sql.DataSource;
import org.jspecify.annotations.Nullable;

/** The arguments of a call of getConnection, such as those of a tenant. */
record Login(@Nullable String user, @Nullable String password) {
    /** The pool's own. */
    static final Login OF_POOL = new Login(null, null);

    Connection connect(DataSource pool) throws SQLException {
        return equals(OF_POOL) ? pool.getConnection() : pool.getConnection(user, password);
    }

    @Override
    public String toString() {
        return user == null ? "the pool's login" : "the login " + user;
    }
}
