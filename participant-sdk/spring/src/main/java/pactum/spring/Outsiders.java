package pactum.spring;

import java.sql.SQLException;
import java.util.ArrayList;
import java.util.Comparator;
import java.util.List;
import org.springframework.transaction.TransactionSystemException;

/**
 * A transaction's branches that bypass the gateway, such as that of a replica. They can only commit by themselves, so
 * one of them may write only if nothing else does. They commit last, unless they are known to have only read.
 */
final class Outsiders {
    static final String CURE = "must connect to a Pactum gateway, or be listed in the property pactum.independent. "
            + "In tests, set pactum.without-gateway=true";

    final List<Branch> branches = new ArrayList<>();

    private final Transaction transaction;

    /** Whether the transaction may have written outside of the first of these branches. */
    private boolean hasWorkElsewhere;

    Outsiders(Transaction transaction) {
        this.transaction = transaction;
    }

    /** Ends the branches that have only read. Throws if another one has written, and cannot commit atomically. */
    void endReaders() {
        var services = transaction.enlisted.size() + (transaction.hasCaller ? 1 : 0);
        if (branches.isEmpty() || branches.size() + transaction.used.size() + services == 1) {
            return;
        }

        try {
            var writers = writersAmong(branches);
            if (!writers.isEmpty() && !transaction.mayBypass
                    && writers.size() + writersAmong(transaction.used).size() + services > 1) {
                throw transaction.fail("work that may write would commit alone: " + writers.get(0).pool + " " + CURE);
            }
            hasWorkElsewhere = writers.isEmpty() && transaction.used.size() + services > 0;

            for (var branch : List.copyOf(branches)) {
                if (!writers.contains(branch) && (branch.isPostgres() || transaction.definition.isReadOnly())) {
                    branch.connection().commit();
                    branches.remove(branch);
                }
            }
            branches.sort(Comparator.comparing(branch -> !writers.contains(branch)));
        } catch (SQLException error) {
            throw transaction.fail(error);
        }
    }

    void commitOthers() {
        for (var branch : branches) {
            try {
                branch.connection().commit();
            } catch (SQLException error) {
                if (hasWorkElsewhere) {
                    // The error is not the cause, because retry policies look at causes.
                    throw new TransactionSystemException(
                            "The other databases have committed, but " + branch.pool + " has failed: " + error);
                }
                throw !Errors.isLostAnswer(error) ? transaction.fail(error)
                        : new TransactionSystemException("The answer to COMMIT was lost", error);
            }
            hasWorkElsewhere = !transaction.mayBypass;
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
