package pactum.spring;

import java.util.concurrent.ThreadLocalRandom;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.concurrent.locks.LockSupport;
import java.util.function.Consumer;
import java.util.function.Supplier;
import org.jspecify.annotations.Nullable;
import org.springframework.dao.ConcurrencyFailureException;
import org.springframework.transaction.TransactionDefinition;
import org.springframework.transaction.annotation.Isolation;
import org.springframework.transaction.support.DefaultTransactionDefinition;
import org.springframework.transaction.support.TransactionTemplate;
import org.springframework.util.Assert;
import tools.jackson.databind.json.JsonMapper;

/**
 * Runs a block of code in one transaction across all databases. It runs once, unless {@link #withRetries} allows more.
 * Inside another transaction, the block gets a savepoint instead. A template never changes, so each {@code with} method
 * returns a new one.
 */
public final class PactumTemplate {
    private static final long FIRST_PAUSE_MS = 10;
    private static final long LONGEST_PAUSE_MS = 1000;

    private final PactumTransactionManager manager;
    private final TransactionTemplate template;
    private final int retries;

    /** Gives a new transaction the options that Spring's definition lacks. */
    private final Consumer<Transaction> options;

    @SuppressWarnings("serial")
    private final class Definition extends TransactionTemplate implements Transaction.Options {
        Definition(TransactionDefinition given) {
            super(manager, given);
        }

        @Override
        public void applyTo(Transaction transaction) {
            options.accept(transaction);
        }
    }

    public PactumTemplate(PactumTransactionManager manager) {
        this(manager, new DefaultTransactionDefinition(TransactionDefinition.PROPAGATION_NESTED), 0,
                transaction -> transaction.isGlobal = true);
    }

    private PactumTemplate(PactumTransactionManager manager, TransactionDefinition definition, int retries,
            Consumer<Transaction> options) {
        this.manager = manager;
        this.template = new Definition(definition);
        this.retries = retries;
        this.options = options;
    }

    /** Sets the time limit for each attempt. */
    public PactumTemplate withTimeout(int seconds) {
        return with(definition -> definition.setTimeout(seconds));
    }

    /** Sets the name under which operators see the transaction. */
    public PactumTemplate withName(String name) {
        return with(definition -> definition.setName(name));
    }

    /** Sets the isolation level in each database. */
    public PactumTemplate withIsolation(Isolation level) {
        return with(definition -> definition.setIsolationLevel(level.value()));
    }

    /** Makes the transaction read-only in each database. */
    public PactumTemplate withReadOnly() {
        return with(definition -> definition.setReadOnly(true));
    }

    /** Has the effect of {@link PactumTransactionManager#WITHOUT_WAITING_RULE}. */
    public PactumTemplate withoutWaitingRule() {
        return withOption(transaction -> transaction.declinesWait = true);
    }

    /** Has the effect of {@link PactumTransactionManager#SEPARATE_BRANCHES}. */
    public PactumTemplate withSeparateBranches() {
        return withOption(transaction -> transaction.hasSeparateBranches = true);
    }

    /** Sets how often the block is retried after a conflict, such as a deadlock. The default is 0. */
    public PactumTemplate withRetries(int count) {
        return new PactumTemplate(manager, template, count, options);
    }

    /**
     * Sets the parent span of the commit in a trace, as a W3C traceparent. The default is OpenTelemetry's current span.
     */
    public PactumTemplate withTraceparent(String header) {
        return withOption(transaction -> transaction.traceparent = header);
    }

    private PactumTemplate withOption(Consumer<Transaction> option) {
        return new PactumTemplate(manager, template, retries, options.andThen(option));
    }

    private PactumTemplate with(Consumer<DefaultTransactionDefinition> change) {
        var definition = new DefaultTransactionDefinition(template);
        change.accept(definition);
        return new PactumTemplate(manager, definition, retries, options);
    }

    /** Runs a block that has no result. */
    public void run(Runnable block) {
        execute(() -> {
            block.run();
            return null;
        });
    }

    /**
     * Returns the result that is stored for the idempotency key. If there is none, runs the block and stores its result
     * as JSON, with Jackson 3.
     */
    public <T extends @Nullable Object> T execute(IdempotencyKey key, Class<T> type, Supplier<T> block) {
        Assert.state(Resources.current() == null, "Only the outermost transaction can have an idempotency key");
        return execute(() -> {
            var tenants = Resources.current().contexts.stream().flatMap(context -> context.tenant().stream());
            var json = key.claim(tenants.map(String::valueOf).distinct().sorted().toList());
            if (json == null) {
                json = JsonMapper.shared().writeValueAsString(block.get());
                key.store(json);
            }

            // Parse the JSON on the first run too, so that a result which cannot be parsed fails before the commit.
            return JsonMapper.shared().readValue(json, type);
        });
    }

    /** Runs the block, and returns the result of the attempt that has committed. */
    public <T extends @Nullable Object> T execute(Supplier<T> block) {
        var outer = Resources.current();
        if (outer != null) {
            outer.transaction.demandIsolation(template.getIsolationLevel());
            // A savepoint cannot restore entities. With them, the block joins the transaction, as in Spring's template.
            var canNest = outer.contexts.stream().allMatch(Entities::isEmpty);
            var inner = new TransactionTemplate(manager, template);
            if (!canNest) {
                inner.setPropagationBehavior(TransactionDefinition.PROPAGATION_REQUIRED);
            }
            return inner.execute(status -> block.get());
        }

        var limit = new AtomicInteger(retries);
        var pauseLimit = FIRST_PAUSE_MS;
        for (int run = 0; true; run++) {
            try {
                return template.execute(status -> {
                    // A rollback detaches the entities that open-in-view has loaded before. A repeat would lose its
                    // changes to them.
                    if (!Resources.current().contexts.stream().allMatch(Entities::isEmpty)) {
                        limit.set(0);
                    }
                    return runBlock(block);
                });
            } catch (RuntimeException error) {
                if (!Errors.isConflict(error)) {
                    throw error;
                }
                if (retries == 0) {
                    error.addSuppressed(new Exception("The block has run once. withRetries(n) would repeat it."));
                }
                if (run >= limit.get() || Thread.currentThread().isInterrupted()) {
                    throw error instanceof ConcurrencyFailureException
                            ? error : new ConcurrencyFailureException(error.getMessage(), error);
                }
            }

            LockSupport.parkNanos(ThreadLocalRandom.current().nextLong(TimeUnit.MILLISECONDS.toNanos(pauseLimit)));
            pauseLimit = Math.min(2 * pauseLimit, LONGEST_PAUSE_MS);
        }
    }

    private <T extends @Nullable Object> T runBlock(Supplier<T> block) {
        var transaction = Resources.current().transaction;
        try {
            return block.get();
        } catch (RuntimeException error) {
            // Throw the recorded conflict, so that it is retried even if the block has replaced it with another
            // exception.
            throw Errors.isConflict(transaction.failure) ? transaction.failure : error;
        }
    }
}
