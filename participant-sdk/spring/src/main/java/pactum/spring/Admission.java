package pactum.spring;

import com.zaxxer.hikari.HikariDataSource;
import java.sql.SQLException;
import java.sql.SQLTransientConnectionException;
import java.util.ArrayDeque;
import java.util.ArrayList;
import java.util.Comparator;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Optional;
import java.util.Queue;
import java.util.Set;
import java.util.WeakHashMap;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.TimeUnit;
import java.util.stream.Stream;
import javax.sql.DataSource;
import org.springframework.util.ClassUtils;

/**
 * Decides when a transaction may take a connection, so that transactions never exhaust the pools in a circle.
 * docs/reference/clients.md explains the rules, under "Pools".
 */
final class Admission {
    private static final boolean HAS_HIKARI =
            ClassUtils.isPresent("com.zaxxer.hikari.HikariDataSource", Admission.class.getClassLoader());

    /** A pool is calm when its transactions have asked for no other pool for this long. */
    private static final long CALM_NANOS = TimeUnit.SECONDS.toNanos(1);

    /** How often a waiting transaction looks whether a pool has become calm. */
    private static final long POLL_MS = 100;

    private final Map<Object, Usage> pools = new WeakHashMap<>();

    /** The requests of threads that already hold a connection. They come before new transactions. */
    private final Queue<Request> further = new ArrayDeque<>();

    private record Request(Ticket ticket, Usage pool, boolean isFurther, CountDownLatch granted) {}

    /** The transactions that hold a connection of one pool, and the new ones that wait for it. */
    private static final class Usage {
        final Set<Ticket> holders = new HashSet<>();
        final Queue<Request> queue = new ArrayDeque<>();

        /** The holders that have begun in this pool, and the other pools that such holders had used at their end. */
        final Set<Ticket> starters = new HashSet<>();
        final Set<Usage> leadsTo = new HashSet<>();

        int size;
        long stirredAt;

        boolean isCalm() {
            return !starters.isEmpty() && System.nanoTime() - stirredAt >= CALM_NANOS;
        }
    }

    /** The pools from which one transaction may take a connection, in the order of their first use. */
    final class Ticket {
        private final Thread thread = Thread.currentThread();
        private final List<Usage> held = new ArrayList<>();

        /** Waits until the transaction may take a connection, for at most the pool's own timeout. */
        void waitFor(DataSource source) throws SQLException {
            if (!HAS_HIKARI || !source.isWrapperFor(HikariDataSource.class)) {
                return;
            }
            var pool = (HikariDataSource) Resources.poolBehind(source.unwrap(HikariDataSource.class));
            if (pool.getMaximumPoolSize() < 2) {
                return;
            }

            var request = enqueue(this, pool, pool.getMaximumPoolSize());
            var deadline = System.nanoTime() + TimeUnit.MILLISECONDS.toNanos(pool.getConnectionTimeout());
            try {
                while (request.granted.getCount() > 0 && !request.granted.await(POLL_MS, TimeUnit.MILLISECONDS)) {
                    if (System.nanoTime() - deadline >= 0) {
                        throw new SQLTransientConnectionException("Timed out waiting for " + pool, "08001");
                    }
                    grant();
                }
            } catch (InterruptedException error) {
                thread.interrupt();
                throw new SQLException("Interrupted while waiting for " + pool, error);
            } finally {
                withdraw(request);
            }
        }

        void release() {
            synchronized (Admission.this) {
                for (var pool : held) {
                    pool.holders.remove(this);
                    pool.starters.remove(this);
                }
                held.stream().skip(1).forEach(later -> held.get(0).leadsTo.add(later));
                held.clear();
                grant();
            }
        }
    }

    private synchronized Request enqueue(Ticket ticket, Object source, int size) {
        var pool = pools.computeIfAbsent(source, key -> new Usage());
        pool.size = size;
        if (!ticket.held.isEmpty()) {
            ticket.held.get(0).stirredAt = System.nanoTime();
        }

        // A suspended transaction counts too, since it cannot end before this one.
        var isFurther = pools.values().stream().flatMap(each -> each.starters.stream())
                .anyMatch(holder -> holder.thread == ticket.thread);
        var request = new Request(ticket, pool, isFurther, new CountDownLatch(1));
        (isFurther ? further : pool.queue).add(request);
        grant();
        return request;
    }

    private synchronized void withdraw(Request request) {
        (request.isFurther ? further : request.pool.queue).remove(request);
    }

    private synchronized void grant() {
        for (var next = next(); next.isPresent(); next = next()) {
            var request = next.get();
            var pool = request.pool;
            withdraw(request);
            if (request.ticket.held.isEmpty()) {
                pool.stirredAt = pool.starters.isEmpty() ? System.nanoTime() : pool.stirredAt;
                pool.starters.add(request.ticket);
            }
            request.ticket.held.add(pool);
            pool.holders.add(request.ticket);
            request.granted.countDown();
        }
    }

    private Optional<Request> next() {
        var firsts = pools.values().stream().map(pool -> pool.queue.peek()).filter(Objects::nonNull)
                .sorted(Comparator.comparingInt(request -> request.pool.starters.size()));
        return Stream.concat(further.stream(), firsts).filter(this::allows).findFirst();
    }

    private boolean allows(Request request) {
        var pool = request.pool;
        var counted = new HashSet<>(pool.holders);
        counted.add(request.ticket);

        var others = pools.values().stream().filter(other -> other != pool).toList();
        var full = others.stream().filter(other -> other.holders.size() >= other.size).toList();
        var hasWayOut = counted.stream().anyMatch(holder -> holder.held.containsAll(full));
        if (counted.size() > pool.size || counted.size() == pool.size && !hasWayOut) {
            return false;
        }

        var limit = pool.size;
        var keptBack = 0;
        for (var other : others) {
            if (other.starters.isEmpty() || !other.leadsTo.isEmpty() && !other.leadsTo.contains(pool)) {
                continue;
            }
            limit = Math.max(limit, other.size);
            if (!other.isCalm() && !pool.isCalm()) {
                counted.addAll(other.starters);
            } else if (!counted.containsAll(other.starters)) {
                keptBack = 1;
            }
        }
        return request.isFurther || counted.size() + keptBack <= limit;
    }
}
