<?php
// Laravel's Cache::lock(), Redis::funnel() and Redis::throttle(), with phpredis; with predis for Sentinel, which only that knows.

require __DIR__ . '/serving.php';
set_include_path($argv[1]);
require 'Illuminate/Redis/autoload.php';
require 'Illuminate/Cache/autoload.php';

use Illuminate\Cache\RedisStore;
use Illuminate\Redis\RedisManager;

final class LaravelLocks implements Locks
{
    private RedisManager $redis;
    private RedisStore $cache;
    /** The callbacks that have a permit, by its name: each stays there until the permit is given back. */
    private array $permitted = [];

    public function __construct(Server $server, private ArrayObject $tokens)
    {
        $nodes = array_map(function ($address) {
            [$host, $port] = explode(':', $address);
            return ['host' => $host, 'port' => $port];
        }, $server->addresses);
        $this->redis = match ($server->way) {
            'cluster' => new RedisManager(null, 'phpredis', ['clusters' => ['default' => $nodes]]),
            'sentinel' => new RedisManager(null, 'predis', [
                'default' => $nodes,
                'options' => ['replication' => 'sentinel', 'service' => 'resplock'],
            ]),
            default => new RedisManager(null, 'phpredis', ['default' => $nodes[0]]),
        };
        $this->cache = new RedisStore($this->redis, 'cache');
    }

    public function take(string $name, int $ms): bool
    {
        $lock = $this->cache->lock($name, intdiv($ms, 1000));
        if (!$lock->get()) {
            return false;
        }
        $this->tokens[$name] = $lock->owner();
        return true;
    }

    public function wait(string $name, int $ms): bool
    {
        $lock = $this->cache->lock($name, intdiv($ms, 1000));
        $this->tokens[$name] = $lock->owner();
        return $lock->block(20);
    }

    public function extend(string $name, int $ms): bool
    {
        throw new LogicException('this version has no refresh()');
    }

    public function permit(string $name, int $ms): bool
    {
        $funnel = $this->redis->connection()->funnel("{{$name}}")->limit(2)->releaseAfter(intdiv($ms, 1000))->block(0);
        $program = new Fiber(fn () => $funnel->then(fn () => Fiber::suspend(true), fn () => false));
        if ($program->start() === null) {
            return $program->getReturn();
        }
        $this->permitted[$name] = $program;
        return true;
    }

    public function limit(string $name, int $ms): bool
    {
        $throttle = $this->redis->connection()->throttle("{{$name}}")->allow(2)->every(2)->block(0);
        return $throttle->then(fn () => true, fn () => false);
    }

    public function release(string $name): bool
    {
        if (isset($this->permitted[$name])) {
            $this->permitted[$name]->resume();
            unset($this->permitted[$name]);
            return true;
        }
        return $this->cache->restoreLock($name, $this->tokens[$name])->release();
    }
}

$about = ['key' => 'cache:*', 'waits' => true, 'permits' => true, 'limits' => true, 'extends' => false];
serve($about, fn ($server, $tokens) => new LaravelLocks($server, $tokens));
