package pactum.spring;

import java.sql.SQLException;
import java.util.ArrayList;
import java.util.List;
import org.springframework.transaction.TransactionSystemException;

/**
 * A transaction's branches that bypass the gateway, such as that of a replica. They can only commit by themselves, so
 * one of them may write only if nothing else does.
 */
final class Outsiders {
    static final String CURE = "must connect to a Pactum gateway, or be listed in the property pactum.independent. "
            + "In tests, set pactum.without-gateway=true";

    final List<Branch> branches = new ArrayList<>();

    private final Transaction transaction;

    Outsiders(Transaction transaction) {
        this.transaction = transaction;
    }

    /** Ends the branches that have only read. Throws if another one has written, and cannot commit atomically. */
    void endReaders() {
        var services = transaction.enlisted.size() + (transaction.isJoined ? 1 : 0);
        if (branches.isEmpty() || branches.size() + transaction.used.size() + services == 1) {
            return;
        }

        try {
            var writers = writersAmong(branches);
            if (!writers.isEmpty() && !transaction.settings.isWithoutGateway()
                    && writers.size() + writersAmong(transaction.used).size() + services > 1) {
                throw transaction.fail("a write would commit alone: " + writers.get(0).pool + " " + CURE);
            }
            for (var branch : branches) {
                if (!writers.contains(branch)) {
                    branch.connection().commit();
                }
            }
            branches.retainAll(writers);
        } catch (SQLException error) {
            throw transaction.fail(error);
        }
    }

    void commitWriters() {
        try {
            for (var branch : branches) {
                branch.connection().commit();
            }
        } catch (SQLException error) {
            throw Errors.isLostAnswer(error)
                    ? new TransactionSystemException("The answer to COMMIT was lost", error) : transaction.fail(error);
        }
    }

    private static List<Branch> writersAmong(List<Branch> branches) throws SQLException {
        var writers = new ArrayList<Branch>();
        for (var branch : branches) {
            if (branch.hasWritten()) {
                writers.add(branch);
            }
        }
        return writers;
    }
}
