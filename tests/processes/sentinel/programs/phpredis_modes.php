<?php
// The two modes that `clients.rs` describes, for phpredis. A job stays in its list until it is done.

function ports(): array
{
    return array_map('intval', explode(' ', getenv('PORTS')));
}

// Returns false after a failure. A client of phpredis keeps the master that it was made with, so the
// next attempt makes a new client, as the next web request would.
function attempt(callable $connect, callable $step): bool
{
    static $client;
    try {
        // phpredis returns false for some errors, and throws for the others.
        if ($step($client ??= $connect()) !== false) {
            return true;
        }
        fwrite(STDERR, $client->getLastError() . "\n");
    } catch (RedisException | RedisClusterException $error) {
        fwrite(STDERR, $error->getMessage() . "\n");
    }
    $client = null;
    usleep(100000);
    return false;
}

// `$connect` makes a client. The names of its lists begin with `$prefix`.
function run(string $prefix, callable $connect): void
{
    global $argv;
    while ($argv[1] === 'work') {
        attempt($connect, function ($client) use ($prefix, $argv) {
            $queue = $prefix . $argv[2];
            $number = $client->brpoplpush($queue, $queue, 0);
            if ($number === false) {
                return false;
            }
            file_put_contents(getenv('DONE'), "$number\n", FILE_APPEND);
            return $client->lrem($queue, $number, 0);
        });
    }
    while ($line = fgets(STDIN)) {
        [$queue, $number] = explode(' ', trim($line));
        echo attempt($connect, fn ($client) => $client->lpush($prefix . $queue, $number)) ? "ok\n" : "failed\n";
    }
}
