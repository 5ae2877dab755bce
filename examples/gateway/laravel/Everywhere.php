<?php

use Illuminate\Container\Container;
use Illuminate\Database\{Connection, PostgresConnection};
use Illuminate\Database\Events\{TransactionBeginning, TransactionCommitted, TransactionRolledBack};
use Illuminate\Support\Collection;

/** The transaction may have committed, so do not run it again. Pass the receipt to Everywhere::outcome later. */
final class OutcomeUnknown extends RuntimeException
{
    public function __construct(public string $receipt, ?Throwable $previous = null)
    {
        $message = "the transaction may have committed: ask Everywhere::outcome with the receipt $receipt";
        parent::__construct($message, 0, $previous);
    }
}

/** All that Laravel needs for `pactum gateway`. It takes the names of connections. */
final class Everywhere
{
    private const ASK_SECONDS = 10;
    private const LOST_ANSWER_CLASSES = ['08', '57', 'HY'];

    private static ?self $current = null;
    private array $connections;
    private array $branches = [];
    /** For each open savepoint, the number of branches at its start. */
    private array $savepoints = [];
    private bool $copiesSavepoints = true;
    /** For each connection's name, the level of the helper's transaction that is open there. */
    private array $helperLevels = [];
    private int $helpers = 0;
    private bool $isCalled;
    /** For each connection's name, whether the block has used another database since it last waited there. */
    private array $behind = [];
    /** Once the application has the context, it may call a service between any two statements without telling us. */
    private bool $contextShared;
    private ?string $flaw = null;
    private object $hooks;

    /**
     * Runs $work in a transaction of each connection. They commit together, or none does. With $separateBranches, it
     * may call a service several times, although those calls do not see each other's changes.
     */
    public static function atomic(array $names, callable $work, bool $separateBranches = false): mixed
    {
        return (new self($names, null, $separateBranches))->run($work);
    }

    /** The same in a called service. Takes the header pactum-context, and returns the header pactum-enlisted. */
    public static function join(?string $context, array $names, callable $work): string
    {
        return (new self($names, $context ?? ''))->run($work);
    }

    /** Asks the gateway of this connection once. Returns 'committed', 'aborted' or another answer of pactum.outcome. */
    public static function outcome(string $receipt, ?string $name = null): string
    {
        $db = Container::getInstance()['db']->connection($name);
        if ($db->transactionLevel() === 0) {
            self::disconnectIfLost($db);
        }
        return self::call($db, 'outcome(?)', $receipt);
    }

    /** Returns the header pactum-context for a request. */
    public function context(): string
    {
        $this->contextShared = true;
        return $this->context;
    }

    /** Accepts the work of a service. Takes the header pactum-enlisted of its response. */
    public function include(?string $enlisted): void
    {
        $this->branches[] = $enlisted ?: throw new RuntimeException($this->flaw = 'a service has not joined');
    }

    private function __construct(array $names, private ?string $context, private bool $separateBranches = false)
    {
        $app = Container::getInstance();
        if (self::$current || array_filter($app['db']->getConnections(), fn ($db) => $db->transactionLevel())) {
            throw new LogicException('a global transaction cannot start inside another transaction');
        }
        $this->connections = array_map($app['db']->connection(...), array_values(array_unique($names)));
        $this->hooks = $app['db.transactions'];
        $this->contextShared = $this->isCalled = $context !== null;

        array_map(self::watch(...), $app['db']->getConnections());
        self::watchNewConnections();
        static $listening = new WeakMap();
        if (!isset($listening[$app['events']])) {
            $listening[$app['events']] = true;
            $events = [TransactionBeginning::class, TransactionCommitted::class, TransactionRolledBack::class];
            $app['events']->listen($events, static fn ($event) => self::$current?->copySavepoint($event));
        }
    }

    private function run(callable $work): mixed
    {
        [$first, $others, $isRoot] = [$this->connections[0], array_slice($this->connections, 1), $this->context === null];
        try {
            try {
                array_map($this->redirectHooks(...), $others);
                array_map($this->enlist(...), $this->connections);
                self::$current = $this;
                $result = $work($this);
                $this->copiesSavepoints = false;
                $this->check($isRoot);
                array_map(fn ($db) => $db->commit(), array_reverse($others));
            } catch (Throwable $error) {
                // Laravel's hooks have not seen these transactions begin, and would fail at their rollback.
                self::$current = null;
                array_map($this->rollBack(...), $others);
                throw $error;
            } finally {
                self::$current = null;
                array_map(fn ($db) => $db->setTransactionManager($this->hooks), $others);
            }
            $enlisted = implode(',', $this->branches);
            if (!$isRoot) {
                $first->commit();
                return $enlisted;
            }
            $this->commitRoot($first, $enlisted ? self::call($first, 'include(?)', $enlisted) : $this->context);
            return $result;
        } catch (Throwable $error) {
            array_map($this->rollBack(...), $this->connections);
            throw $error;
        }
    }

    private function enlist(Connection $db): void
    {
        self::disconnectIfLost($db);
        $this->behind[$db->getName()] = false;
        $db->beginTransaction();
        if ($this->context === null) {
            $this->context = self::call($db, $this->separateBranches ? 'begin_separate()' : 'begin()');
        } else {
            $this->include(self::call($db, 'join(?)', $this->context));
        }
    }

    /** Laravel does not check its connections, and does not recognize every lost one. */
    private static function disconnectIfLost(Connection $db): void
    {
        try {
            $db->getPdo()?->exec('SELECT 1');
        } catch (PDOException) {
            $db->disconnect();
        }
    }

    private static function watch(Connection $db): Connection
    {
        static $watched = new WeakMap();
        if (!isset($watched[$db])) {
            $watched[$db] = true;
            $db->beforeExecuting(static fn ($query, $bindings, $db) => self::$current?->beforeStatement($db));
        }
        return $db;
    }

    /** After DB::purge in a block, a new connection takes the name of the branch's connection. */
    private static function watchNewConnections(): void
    {
        static $resolver = null;
        $create = Connection::getResolver('pgsql') ?? static fn (...$values) => new PostgresConnection(...$values);
        if ($create !== $resolver) {
            $resolver = static fn (...$values) => self::watch($create(...$values));
            Connection::resolverFor('pgsql', $resolver);
        }
    }

    private function beforeStatement(Connection $db): void
    {
        $name = $db->getName();
        if (!isset($this->behind[$name]) || $db->getNameWithReadWriteType() === "$name::read") {
            return;
        }
        if ($this->flaw || !$this->isInBranch($db)) {
            throw new RuntimeException($this->flaw ??= 'a database has left the transaction');
        }

        if ($this->contextShared || $this->behind[$name]) {
            $this->catchUp($db);
        }
        $this->behind = [$name => $this->behind[$name]] + array_map(fn () => true, $this->behind);
    }

    /** A reconnect resets Laravel's level. Only PDO knows of a ROLLBACK that was sent as SQL. */
    private function isInBranch(Connection $db): bool
    {
        return in_array($db, $this->connections, true) && $db->transactionLevel() > 0 && $db->getPdo()->inTransaction();
    }

    /** Waits for the commits that the block may have seen elsewhere, so that a lock in one database guards them all. */
    private function catchUp(Connection $db): void
    {
        try {
            // PDO bypasses beforeStatement, and an emulated statement takes one round trip instead of three.
            $statement = $db->getPdo()->prepare('SELECT pactum.catch_up(?)', [PDO::ATTR_EMULATE_PREPARES => true]);
            $statement->execute(["$this->context?"]);
        } catch (PDOException $error) {
            // A failed transaction reads no rows, and a ROLLBACK TO must get through.
            if ($error->getCode() === '25P02') {
                return;
            }
            throw $error;
        }

        $answer = $statement->fetchColumn();
        if ($answer !== 'ok') {
            throw new RuntimeException($this->flaw = "a database could not catch up: $answer");
        }
        $this->behind[$db->getName()] = false;
    }

    private function commitRoot(Connection $root, string $receipt): void
    {
        $transaction = $this->openTransactions()->firstWhere('connection', $root->getName());
        try {
            $root->commit();
        } catch (PDOException $error) {
            // Laravel forgets a transaction before it runs the hooks, whose errors also arrive here.
            $isFromHook = !$this->openTransactions()->containsStrict($transaction);
            if ($isFromHook || !in_array(substr($error->getCode() ?: 'HY', 0, 2), self::LOST_ANSWER_CLASSES, true)) {
                throw $error;
            }
            $this->recover($root, $receipt, $error);
        }
    }

    /** Returns only if the transaction has committed, and then does the rest of Laravel's commit. */
    private function recover(Connection $root, string $receipt, PDOException $error): void
    {
        $root->disconnect();
        array_map(self::disconnectIfLost(...), $this->connections);

        // After 08007, the gateway has waited already.
        $outcome = $this->awaitOutcome($receipt, $error->getCode() === '08007' ? 0 : self::ASK_SECONDS);
        if ($outcome === 'aborted') {
            throw new class ('the transaction has aborted, and can run again', 0, $error) extends PDOException {
                protected $code = '40001';
            };
        }
        if ($outcome !== 'committed') {
            throw new OutcomeUnknown($receipt, $error);
        }

        $this->hooks->commit($root->getName(), 1, 0);
        $root->getEventDispatcher()?->dispatch(new TransactionCommitted($root));
    }

    private function awaitOutcome(string $receipt, int $seconds): string
    {
        $deadline = hrtime(true) + $seconds * 1e9;
        while (true) {
            foreach ($this->connections as $db) {
                try {
                    $answer = self::outcome($receipt, $db->getName());
                } catch (PDOException) {
                    continue;
                }
                if ($answer !== 'pending' && $answer !== 'unknown') {
                    return $answer;
                }
            }
            if (hrtime(true) >= $deadline) {
                return 'unknown';
            }
            usleep(200_000);
        }
    }

    /** Hides this connection's transaction from Laravel's hooks. So they wait for the first one, which commits last. */
    private function redirectHooks(Connection $db): void
    {
        $db->setTransactionManager(new class ($this->hooks) {
            public function __construct(private object $hooks) {}

            public function __call(string $method, array $arguments): mixed
            {
                return in_array($method, ['begin', 'commit', 'rollback']) ? null : $this->hooks->$method(...$arguments);
            }
        });
    }

    private function copySavepoint(object $event): void
    {
        if (!$this->copiesSavepoints || !in_array($event->connection, $this->connections, true)) {
            return;
        }
        [$level, $before] = [$event->connection->transactionLevel(), count($this->savepoints) + 1];
        [$begins, $rollsBack] = [$event instanceof TransactionBeginning, $event instanceof TransactionRolledBack];
        if ($level === 0 || (!$rollsBack && $level !== $before + ($begins ? 1 : -1))) {
            $this->flaw ??= 'a database has left the transaction';
            return;
        }
        if ($rollsBack && count($this->branches) > ($this->savepoints[$level - 1] ?? 0)) {
            $this->flaw ??= 'a savepoint cannot undo the work of a service';
        }
        $this->savepoints = array_slice([...$this->savepoints, count($this->branches)], 0, $level - 1);
        $this->copiesSavepoints = false;
        try {
            foreach (array_filter($this->connections, fn ($db) => $db !== $event->connection) as $db) {
                match (true) {
                    $rollsBack && $db->transactionLevel() > $level => $db->rollBack($level),
                    $db->transactionLevel() !== $before => $this->flaw ??= 'a database has left the transaction',
                    $begins => $db->beginTransaction(),
                    default => $db->commit(),
                };
            }
            if ($this->isCalled) {
                $this->announceHelper($begins ? $event->connection : null);
            }
        } catch (Throwable $error) {
            $this->flaw ??= 'a savepoint has failed in one database';
            throw $error;
        } finally {
            $this->copiesSavepoints = true;
        }
    }

    /**
     * In a called service, a transaction that would stand alone without Pactum is a helper's transaction. The gateway
     * ends its local settings with it. $beginning is the connection on which a transaction has just begun, if any.
     */
    private function announceHelper(?Connection $beginning): void
    {
        foreach ($this->connections as $db) {
            $level = $this->helperLevels[$db->getName()] ?? null;
            if ($level === null && $db === $beginning) {
                $this->helperLevels[$db->getName()] = $db->transactionLevel();
                $db->getPdo()->exec('/*pactum_helper=t' . ++$this->helpers . '*/ SHOW transaction_read_only');
            } elseif ($level !== null && $level > $db->transactionLevel()) {
                unset($this->helperLevels[$db->getName()]);
                // Laravel releases no savepoint, so a read-only mode would stay.
                $release = $level === $db->transactionLevel() + 1 ? "RELEASE SAVEPOINT trans$level" : 'SELECT 1';
                $db->getPdo()->exec("/*pactum_helper=*/ $release");
            }
        }
    }

    private function check(bool $isRoot): void
    {
        $hasLeft = fn ($db) => $db->transactionLevel() !== 1 || !$this->isInBranch($db);
        if ($this->flaw || array_filter($this->connections, $hasLeft)) {
            throw new RuntimeException($this->flaw ?? 'a database has left the transaction');
        }
        if (!$isRoot && $this->openTransactions()->contains(fn ($transaction) => $transaction->getCallbacks())) {
            throw new LogicException('a called service cannot have after-commit hooks');
        }
    }

    /** Laravel's records of the transactions and savepoints whose hooks have not run. */
    private function openTransactions(): Collection
    {
        return method_exists($this->hooks, 'getPendingTransactions')
            ? $this->hooks->getPendingTransactions()->concat($this->hooks->getCommittedTransactions())
            : $this->hooks->getTransactions();
    }

    private function rollBack(Connection $db): void
    {
        try {
            $db->rollBack(0);
        } catch (Throwable) {
            $db->disconnect();
        }
        // Laravel can keep the hooks of a failed COMMIT, and would run them after the next one.
        if ($this->openTransactions()->contains('connection', $db->getName())) {
            $this->hooks->rollback($db->getName(), 0);
        }
    }

    private static function call(Connection $db, string $call, string ...$values): string
    {
        return $db->selectOne("SELECT pactum.$call AS answer", $values, false)->answer;
    }
}
