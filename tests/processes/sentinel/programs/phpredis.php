<?php
// phpredis: `RedisSentinel` names the master, and a plain `Redis` connects to it.

require 'phpredis_modes.php';

function sentinel(int $port): RedisSentinel
{
    $auth = getenv('SENTINEL_PASSWORD') ?: null;
    if (version_compare(phpversion('redis'), '6', '>=')) {
        return new RedisSentinel(['host' => '127.0.0.1', 'port' => $port, 'auth' => $auth]);
    }
    return new RedisSentinel('127.0.0.1', $port, 0, null, 0, 0, $auth);
}

function master(): array
{
    foreach (ports() as $port) {
        try {
            if ($address = sentinel($port)->getMasterAddrByName('mymaster')) {
                return $address;
            }
        } catch (RedisException $error) {
            fwrite(STDERR, "$port: {$error->getMessage()}\n");
        }
    }
    throw new RedisException('no sentinel names a master');
}

run('phpredis:', function () {
    [$host, $port] = master();
    $client = new Redis();
    $client->connect($host, (int) $port);
    $client->auth('secret');
    $client->select(8);
    return $client;
});
