<?php
// phpredis's `RedisCluster`, which asks its seeds only while it is made.

require 'phpredis_modes.php';

$seeds = array_map(fn ($port) => "127.0.0.1:$port", ports());

run('phpredis_cluster:', fn () => new RedisCluster(null, $seeds, 0, 0, false, 'secret'));
