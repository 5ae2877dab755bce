package pactum.spring;

import com.zaxxer.hikari.HikariDataSource;
import java.sql.Connection;
import java.sql.SQLException;
import java.sql.SQLTransientConnectionException;
import java.util.ArrayList;
import java.util.HashSet;
import java.util.LinkedHashSet;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.WeakHashMap;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.Semaphore;
import java.util.concurrent.TimeUnit;
import javax.sql.DataSource;
import org.jspecify.annotations.Nullable;

/**
 * A transaction's right to one connection of a HikariCP pool. It gets a spare one if the pool is full, and the open
 * transactions use their pools in a circle. docs/reference/clients.md explains the rule.
 *
 * <p>A spare connection raises the pool's maximum by one. A second pool would bypass the application's wrappers, which
 * may choose a tenant's schema. Other transactions must not take the added connection, so they wait here for a seat.
 */
final class Seat {
    /** Its lock guards all seats and usages. */
    private static final Map<HikariDataSource, Usage> USAGES = new WeakHashMap<>();

    /** A thread's seats include those of its suspended transactions. */
    private static final ThreadLocal<List<Seat>> OF_THREAD = ThreadLocal.withInitial(ArrayList::new);

    private final List<Seat> held = OF_THREAD.get();
    private final List<Usage> earlier = held.stream().map(seat -> seat.usage).toList();
    private final CountDownLatch granted = new CountDownLatch(1);
    private final HikariDataSource pool;
    private final Usage usage;
    private boolean isSpare;

    private static final class Usage {
        final Set<Seat> queue = new LinkedHashSet<>();
        /** The seats in other pools that threads have asked for while they held a connection of this one. */
        final Set<Seat> leadsTo = new HashSet<>();
        /** HikariCP drops requests to open a connection if many come at once, so spare ones come one by one. */
        final Semaphore opening = new Semaphore(1, true);
        /** The seats that are granted, including the spare ones. */
        int taken;
        int spares;

        boolean reaches(Usage goal, Set<Usage> seen) {
            return this == goal
                    || seen.add(this) && leadsTo.stream().anyMatch(next -> next.usage.reaches(goal, seen));
        }
    }

    /** Queues for a seat in the HikariCP pool that is behind this source. */
    private Seat(DataSource source) throws SQLException {
        pool = (HikariDataSource) Resources.poolOf(source.unwrap(HikariDataSource.class));
        synchronized (USAGES) {
            usage = USAGES.computeIfAbsent(pool, key -> new Usage());
            earlier.forEach(from -> from.leadsTo.add(this));
            if (isInCircle()) {
                USAGES.values().forEach(each -> List.copyOf(each.queue).forEach(Seat::tryGrant));
            }
            held.add(this);
            usage.queue.add(this);
            tryGrant();
        }
    }

    static @Nullable Seat in(DataSource source) throws SQLException {
        return source.isWrapperFor(HikariDataSource.class) ? new Seat(source) : null;
    }

    private boolean isInCircle() {
        return earlier.stream().anyMatch(from -> from != usage && usage.reaches(from, new HashSet<>()));
    }

    private boolean tryGrant() {
        // Before its start, a pool of an old HikariCP has a negative size.
        var hasRoom = usage.taken < pool.getMaximumPoolSize() || pool.getMaximumPoolSize() < 0;
        if (!hasRoom && !isInCircle()) {
            return false;
        }
        isSpare = !hasRoom;
        if (isSpare) {
            usage.spares++;
            pool.setMaximumPoolSize(pool.getMaximumPoolSize() + 1);
        }
        usage.taken++;
        usage.queue.remove(this);
        granted.countDown();
        return true;
    }

    /** Waits for the seat, for at most the pool's own timeout. Then takes a connection from the source. */
    Connection connect(DataSource source, Login login) throws SQLException {
        try {
            var limit = pool.getConnectionTimeout();
            if (granted.getCount() > 0 && !granted.await(limit, TimeUnit.MILLISECONDS)
                    || isSpare && !usage.opening.tryAcquire(limit, TimeUnit.MILLISECONDS)) {
                throw new SQLTransientConnectionException("Timed out waiting for " + pool, "08001");
            }
        } catch (InterruptedException error) {
            Thread.currentThread().interrupt();
            throw new SQLException("Interrupted while waiting for " + pool, error);
        }

        try {
            return login.connect(source);
        } finally {
            usage.opening.release(isSpare ? 1 : 0);
        }
    }

    /** Gives the seat up, after its connection has returned to the pool. */
    void release(@Nullable Connection connection) {
        boolean wasLastSpare;
        synchronized (USAGES) {
            held.remove(this);
            earlier.forEach(from -> from.leadsTo.remove(this));
            wasLastSpare = isSpare && --usage.spares == 0;
            usage.taken -= usage.queue.remove(this) ? 0 : 1;
            if (isSpare) {
                pool.setMaximumPoolSize(Math.max(1, pool.getMaximumPoolSize() - 1));
            }
            usage.queue.stream().findFirst().ifPresent(Seat::tryGrant);
        }

        // HikariCP closes no connection because its maximum has fallen, and does not recognise a wrapped one.
        if (isSpare && connection != null) {
            pool.evictConnection(connection);
        }
        var state = pool.getHikariPoolMXBean();
        if (wasLastSpare && state != null && state.getTotalConnections() > pool.getMaximumPoolSize()) {
            state.softEvictConnections();
        }
    }
}
