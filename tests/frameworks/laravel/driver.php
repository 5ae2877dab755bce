<?php
// The driver for Laravel: a small web service that uses Pactum's helper for Laravel. A test sends it steps, which are
// JSON instructions such as "insert a row", and the driver runs them. ../README.md describes the requests and the
// steps. As under PHP-FPM, each request opens new database connections.

use Illuminate\Database\DatabaseManager;

require __DIR__ . '/../../../examples/gateway/laravel/bootstrap.php';

const NAMES = ['orders', 'stock'];

/** Runs the steps of one request. */
final class Program
{
    public array $notes = [];
    private ?string $context = null;

    public function __construct(private DatabaseManager $databases) {}

    public function run(array $steps, ?Everywhere $all = null): void
    {
        foreach ($steps as $step) {
            $this->perform($step, $all);
        }
    }

    private function perform(object $step, ?Everywhere $all): void
    {
        $name = $step->db ?? 'stock';
        $db = $this->databases->connection($name);
        $block = fn (?Everywhere $all) => $this->run($step->steps, $all);
        match ($step->op) {
            'atomic' => Everywhere::atomic($step->dbs ?? NAMES, $block, $step->separateBranches ?? false),
            'helper' => $db->transaction(function () use ($db, $step, $block, $all) {
                ($step->readOnly ?? false) && $db->statement('SET TRANSACTION READ ONLY');
                $block($all);
            }),
            'transaction' => $db->transaction(fn () => $block($all)),
            'write' => $db->table('notes')->insert(['n' => $step->n]),
            'sql' => $db->statement($step->text),
            'note' => $this->notes[] = $step->text,
            'raise' => throw new Exception('raised'),
            'try' => $this->attempt($step->steps, $all),
            'hook' => $db->afterCommit(fn () => $block(null)),
            'visit' => file_get_contents($step->url),
            'call' => $this->call($step->url, $step->steps, $all),
            'outcome' => $this->notes[] = Everywhere::outcome($step->text, $name),
            'repeat' => array_map($block, array_fill(0, $step->n, $all)),
            // The steps below are not common to all drivers. Only the tests of Rails and Laravel use them.
            'join' => Everywhere::join($all->context(), NAMES, $block),
            'context' => $this->context = $all->context(),
            'rollback' => $db->rollBack(),
            'reconnect' => $db->reconnect(),
            'replace' => $this->databases->purge($name),
        };
    }

    private function attempt(array $steps, ?Everywhere $all): void
    {
        try {
            $this->run($steps, $all);
        } catch (Exception $error) {
            $this->notes[] = 'caught ' . describe($error);
        }
    }

    private function call(string $url, array $steps, Everywhere $all): void
    {
        $headers = ['content-type: application/json', 'pactum-context: ' . ($this->context ?? $all->context())];
        $request = ['method' => 'POST', 'header' => $headers, 'content' => json_encode($steps)];
        $response = get_headers($url, true, stream_context_create(['http' => $request]));
        if (!$response || explode(' ', $response[0])[1] >= 400) {
            throw new RuntimeException($response[0] ?? 'no response');
        }
        $all->include(array_change_key_case($response)['pactum-enlisted'] ?? null);
    }
}

function describe(?Throwable $error): string
{
    return $error ? get_debug_type($error) . ": {$error->getMessage()} " . describe($error->getPrevious()) : '';
}

// Turn PHP's warnings into exceptions, as a full Laravel application does.
set_error_handler(fn ($level, $message) => throw new ErrorException($message), E_WARNING);

foreach (explode(' ', getenv('POOLS')) as $pool) {
    [$name, $database] = explode(':', $pool);
    $capsule->addConnection(['url' => "pgsql://me:secret@127.0.0.1:$port/$database"], $name);
}
$program = new Program($app['db']);
$steps = json_decode(file_get_contents('php://input'));
$joins = $_SERVER['REQUEST_URI'] === '/join';

try {
    if ($joins) {
        $context = $_SERVER['HTTP_PACTUM_CONTEXT'] ?? null;
        header('pactum-enlisted: ' . Everywhere::join($context, NAMES, fn ($all) => $program->run($steps, $all)));
    } else {
        $program->run($steps);
    }
    echo json_encode(['notes' => $program->notes]);
} catch (Exception $error) {
    http_response_code($joins ? 500 : 200);
    echo json_encode(['notes' => $program->notes, 'error' => describe($error), 'receipt' => $error->receipt ?? null]);
}
