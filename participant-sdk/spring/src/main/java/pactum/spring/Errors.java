package pactum.spring;

import jakarta.persistence.OptimisticLockException;
import java.sql.SQLException;
import java.util.Objects;
import java.util.stream.Stream;
import org.jspecify.annotations.Nullable;
import org.springframework.dao.ConcurrencyFailureException;
import org.springframework.dao.OptimisticLockingFailureException;
import org.springframework.dao.TransientDataAccessException;
import org.springframework.jdbc.support.SQLExceptionTranslator;
import org.springframework.jdbc.support.SQLStateSQLExceptionTranslator;

/** Classifies errors by their SQLSTATE. */
final class Errors {
    private static final SQLExceptionTranslator TRANSLATOR = new SQLStateSQLExceptionTranslator();

    private Errors() {}

    static boolean hasState(SQLException error, String... prefixes) {
        return error.getSQLState() != null && Stream.of(prefixes).anyMatch(error.getSQLState()::startsWith);
    }

    static boolean isLostAnswer(SQLException error) {
        return error.getSQLState() == null || hasState(error, "08", "57", "HY");
    }

    static boolean isConflict(@Nullable Throwable error) {
        return causes(error).anyMatch(cause -> cause instanceof SQLException sql && hasState(sql, "40001", "40P01")
                || cause instanceof OptimisticLockingFailureException
                || Engine.HAS_JPA && cause instanceof OptimisticLockException);
    }

    /** Whether the error would make PactumTemplate or a usual retry policy run the transaction again. */
    static boolean invitesRetry(Throwable error) {
        return isConflict(error) || causes(error).anyMatch(TransientDataAccessException.class::isInstance);
    }

    private static Stream<Throwable> causes(@Nullable Throwable error) {
        return Stream.iterate(error, Objects::nonNull, Throwable::getCause);
    }

    static RuntimeException conflict(String reason) {
        return translate(new SQLException(reason, "40001"));
    }

    /** Translates an SQL error into one of Spring's exceptions. Use this only if nothing has committed. */
    static RuntimeException translate(SQLException error) {
        if (isConflict(error)) {
            return new ConcurrencyFailureException(error.getMessage(), error);
        }

        // Do not let Spring translate other errors of SQLSTATE class 40. It would report them as conflicts, which
        // applications retry.
        var translated = hasState(error, "40") ? null : TRANSLATOR.translate("Transaction", null, error);
        return translated != null ? translated : new TransactionAbortedException(error.getMessage(), error);
    }
}
