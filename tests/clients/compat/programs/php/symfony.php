<?php
// Symfony Lock, which keeps a lock as a sorted set, with phpredis.

require __DIR__ . '/serving.php';
require __DIR__ . '/connecting.php';

use Symfony\Component\Lock\Key;
use Symfony\Component\Lock\Lock;
use Symfony\Component\Lock\Store\RedisStore;

final class SymfonyLocks implements Locks
{
    private RedisStore $store;

    public function __construct(Server $server, private ArrayObject $keys)
    {
        $this->store = new RedisStore(connectPhpRedis($server));
    }

    public function take(string $name, int $ms): bool
    {
        return $this->lock($name, $ms)->acquire();
    }

    public function read(string $name, int $ms): bool
    {
        return $this->lock($name, $ms)->acquireRead();
    }

    public function extend(string $name, int $ms): bool
    {
        $this->lock($name, $ms)->refresh();
        return true;
    }

    public function release(string $name): bool
    {
        $this->lock($name, 30_000)->release();
        return true;
    }

    private function lock(string $name, int $ms): Lock
    {
        $this->keys[$name] ??= new Key($name);
        return new Lock($this->keys[$name], $this->store, $ms / 1000, false);
    }
}

serve(['reads' => true], fn ($server, $keys) => new SymfonyLocks($server, $keys));
