<?php
// See tests/frameworks/README.txt.

use Illuminate\Database\Capsule\Manager as DB;

require __DIR__ . '/bootstrap.php';

function block(?Everywhere $everywhere): void
{
    static $hooks = new ArrayObject();
    echo "ok\n";
    while (($line = trim(fgets(STDIN) ?: exit())) !== 'end') {
        if ($line === 'raise' || $line === 'reraise') {
            throw $line === 'raise' ? new Exception('raised') : $last;
        }
        [$command, $word, $rest] = [...explode(' ', $line, 3), null, null];
        try {
            $value = match ($command) {
                'atomic' => Everywhere::atomic(['orders', 'stock'], block(...)),
                'accept' => Everywhere::join($word, ['orders', 'stock'], block(...)),
                'transaction', 'savepoint' => DB::connection($word)->transaction(fn () => block($everywhere)),
                'write', 'outside' => DB::connection($word)->table('notes')->insert(['n' => $rest]),
                'sql' => DB::connection($word)->statement($rest),
                'rollback' => DB::connection($word)->rollBack(),
                'hook' => DB::connection($word)->afterCommit(fn () => $hooks->append($word)),
                'hooks' => count($hooks->exchangeArray([])),
                'context' => $everywhere->context(),
                'include' => $everywhere->include($word),
            };
            echo "ok $value\n";
        } catch (Exception $last) {
            echo 'error ', json_encode($last->getMessage()), "\n";
        }
    }
}

block(null);
