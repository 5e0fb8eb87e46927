<?php
// Cycles with Laravel's Redis::funnel(). See ../../cycles.py. The first argument is the include path.

set_include_path($argv[1]);
require 'Illuminate/Redis/autoload.php';

$server = ['host' => '127.0.0.1', 'port' => $argv[3]];
$redis = new Illuminate\Redis\RedisManager(null, 'phpredis', ['default' => $server]);
foreach (array_slice($argv, 4) as $key) {
    $redis->connection()->funnel($key)->limit(10)->releaseAfter(3600)->then(fn () => true);
}
