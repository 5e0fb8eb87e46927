<?php

/** phpredis' client of the kind that is asked for. */
function connectPhpRedis(Server $server): Redis|RedisCluster
{
    if ($server->way === 'cluster') {
        return new RedisCluster(null, $server->addresses);
    }
    $client = new Redis();
    $client->connect(...$server->way === 'sentinel' ? master($server) : $server->first());
    return $client;
}

/** The master, from the first sentinel that answers. */
function master(Server $server): array
{
    foreach ($server->addresses as $address) {
        [$host, $port] = explode(':', $address);
        try {
            return (new RedisSentinel($host, (int) $port, 1.0))->getMasterAddrByName('resplock');
        } catch (RedisException) {
        }
    }
    throw new RedisException('no sentinel answers');
}
