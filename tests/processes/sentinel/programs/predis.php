<?php
// Predis, in the two modes that `clients.rs` describes. A job stays in its list until it is done.

require 'Predis/autoload.php';

// Predis 1 predates PHP 8.
error_reporting(E_ALL & ~E_DEPRECATED);

$sentinels = array_map(fn ($port) => "tcp://127.0.0.1:$port", explode(' ', getenv('PORTS')));

function connect(array $sentinels): Predis\Client
{
    $parameters = ['password' => 'secret', 'database' => 7, 'read_write_timeout' => 0];
    $options = ['replication' => 'sentinel', 'service' => 'mymaster', 'parameters' => $parameters];
    return new Predis\Client($sentinels, $options);
}

// Returns false after a failure. A client forgets each sentinel that has failed, so one that has
// none left is replaced, as the next web request would.
function attempt(callable $step): bool
{
    global $sentinels;
    static $client;
    try {
        $step($client ??= connect($sentinels));
        return true;
    } catch (Predis\PredisException $error) {
        fwrite(STDERR, $error->getMessage() . "\n");
        if ($error instanceof Predis\ClientException) {
            $client = null;
        }
        usleep(100000);
        return false;
    }
}

while ($argv[1] === 'work') {
    attempt(function ($client) use ($argv) {
        $number = $client->brpoplpush($argv[2], $argv[2], 0);
        file_put_contents(getenv('DONE'), "$number\n", FILE_APPEND);
        $client->lrem($argv[2], 0, $number);
    });
}
while ($line = fgets(STDIN)) {
    echo attempt(fn ($client) => $client->lpush(...explode(' ', trim($line)))) ? "ok\n" : "failed\n";
}
