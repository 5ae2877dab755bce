package pactum.spring;

import java.time.Duration;
import java.util.List;
import java.util.Objects;
import javax.sql.DataSource;
import org.jspecify.annotations.Nullable;
import org.springframework.dao.DuplicateKeyException;
import org.springframework.jdbc.core.ConnectionCallback;
import org.springframework.jdbc.core.JdbcTemplate;
import org.springframework.util.Assert;

/**
 * Lets the work of a request commit only once.
 *
 * @param database where the keys are stored
 * @param scope the owner of the key, such as a customer
 * @param key the text that the owner sends again with a repeated request
 * @param request what was asked for, so that a reuse of the key is noticed
 * @param keep how long the key is stored, or null for the default
 */
public record IdempotencyKey(DataSource database, String scope, String key, String request, @Nullable Duration keep) {
    public IdempotencyKey(DataSource database, String scope, String key, String request) {
        this(database, scope, key, request, null);
    }

    /**
     * Claims the key for this transaction. Returns the stored result, or null if the key is new. The tenants of
     * Hibernate's sessions count as a part of the request, so that no tenant gets the result of another.
     */
    @Nullable String claim(List<String> tenants) {
        var asked = tenants.isEmpty() ? request : tenants.toString().length() + " " + tenants + request;
        Assert.state(!new JdbcTemplate(database).execute((ConnectionCallback<Boolean>) Mysql::isBehind),
                "MySQL stores no idempotency keys: give the key a database in PostgreSQL");
        var sql = "SELECT pactum_participant.claim_key(?, ?, ?, ?::interval)";
        var interval = Objects.toString(keep, null);
        try {
            return new JdbcTemplate(database).queryForObject(sql, String.class, scope, key, asked, interval);
        } catch (DuplicateKeyException error) {
            throw new KeyReusedException(error);
        }
    }

    void store(String result) {
        new JdbcTemplate(database).queryForList("SELECT pactum_participant.store_result(?, ?, ?)", scope, key, result);
    }
}
