<?php

use Illuminate\Container\Container;
use Illuminate\Database\Connection;
use Illuminate\Database\Events\{TransactionBeginning, TransactionCommitted, TransactionRolledBack};

/** All that Laravel needs for `pactum gateway`. It takes the names of connections. */
final class Everywhere
{
    private static ?self $current = null;
    private array $connections;
    private array $branches = [];
    /** For each open savepoint, the number of branches at its start. */
    private array $savepoints = [];
    private ?string $flaw = null;
    private object $hooks;

    /** Runs $work in a transaction of each connection. They commit together, or none does. */
    public static function atomic(array $names, callable $work): mixed
    {
        return (new self($names, null))->run($work);
    }

    /** The same in a called service. Takes the header pactum-context, and returns the header pactum-enlisted. */
    public static function join(?string $context, array $names, callable $work): string
    {
        return (new self($names, $context ?? ''))->run($work);
    }

    /** Returns the header pactum-context for a request. */
    public function context(): string
    {
        return $this->context;
    }

    /** Accepts the work of a service. Takes the header pactum-enlisted of its response. */
    public function include(?string $enlisted): void
    {
        $this->branches[] = $enlisted ?: throw new RuntimeException($this->flaw = 'a service has not joined');
    }

    private function __construct(array $names, private ?string $context)
    {
        $app = Container::getInstance();
        if (self::$current || array_filter($app['db']->getConnections(), fn ($db) => $db->transactionLevel())) {
            throw new LogicException('a global transaction cannot start inside another transaction');
        }
        $this->connections = array_map($app['db']->connection(...), array_values(array_unique($names)));
        $this->hooks = $app['db.transactions'];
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
                self::$current = null;
                $this->check($isRoot);
                array_map(fn ($db) => $db->commit(), array_reverse($others));
            } finally {
                self::$current = null;
                array_map(fn ($db) => $db->setTransactionManager($this->hooks), $others);
            }
            $enlisted = implode(',', $this->branches);
            if ($isRoot && $enlisted) {
                self::call($first, 'include(?)', $enlisted);
            }
            $first->commit();
            return $isRoot ? $result : $enlisted;
        } catch (Throwable $error) {
            array_map($this->rollBack(...), $this->connections);
            throw $error;
        }
    }

    private function enlist(Connection $db): void
    {
        // Laravel does not check its connections, and does not recognize every lost one.
        try {
            $db->getPdo()?->exec('SELECT 1');
        } catch (PDOException) {
            $db->disconnect();
        }
        $db->beginTransaction();
        if ($this->context === null) {
            $this->context = self::call($db, 'begin()');
        } else {
            $this->include(self::call($db, 'join(?)', $this->context));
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
        if (!in_array($event->connection, $this->connections, true)) {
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
        self::$current = null;
        try {
            foreach (array_filter($this->connections, fn ($db) => $db !== $event->connection) as $db) {
                match (true) {
                    $rollsBack && $db->transactionLevel() > $level => $db->rollBack($level),
                    $db->transactionLevel() !== $before => $this->flaw ??= 'a database has left the transaction',
                    $begins => $db->beginTransaction(),
                    default => $db->commit(),
                };
            }
        } catch (Throwable $error) {
            $this->flaw ??= 'a savepoint has failed in one database';
            throw $error;
        } finally {
            self::$current = $this;
        }
    }

    private function check(bool $isRoot): void
    {
        if ($this->flaw || array_filter($this->connections, fn ($db) => $db->transactionLevel() !== 1)) {
            throw new RuntimeException($this->flaw ?? 'a database has left the transaction');
        }
        $transactions = method_exists($this->hooks, 'getPendingTransactions')
            ? $this->hooks->getPendingTransactions()->concat($this->hooks->getCommittedTransactions())
            : $this->hooks->getTransactions();
        if (!$isRoot && $transactions->contains(fn ($transaction) => $transaction->getCallbacks())) {
            throw new LogicException('a called service cannot have after-commit hooks');
        }
    }

    private function rollBack(Connection $db): void
    {
        try {
            $db->rollBack(0);
        } catch (Throwable) {
            $db->disconnect();
        }
        // Laravel can keep the hooks of a failed COMMIT, and would run them after the next one.
        $this->hooks->rollback($db->getName(), 0);
    }

    private static function call(Connection $db, string $call, string ...$values): string
    {
        return $db->selectOne("SELECT pactum.$call AS answer", $values, false)->answer;
    }
}
