<?php

require __DIR__ . '/serving.php';
require __DIR__ . '/connecting.php';
require __DIR__ . '/by_hand.php';

final class PhpRedisLocks extends ByHand
{
    private Redis|RedisCluster $client;

    public function __construct(Server $server, ArrayObject $tokens)
    {
        parent::__construct($tokens);
        $this->client = connectPhpRedis($server);
    }

    protected function setNxPx(string $key, string $value, int $ms): bool
    {
        return $this->client->set($key, $value, ['nx', 'px' => $ms]);
    }

    protected function eval(string $script, string $key, string ...$arguments): int
    {
        $this->client->clearLastError();
        $reply = $this->client->eval($script, [$key, ...$arguments], 1);
        // It raises for few errors.
        return is_int($reply) ? $reply : throw new RedisException($this->client->getLastError() ?? 'no reply');
    }
}

serve([], fn ($server, $tokens) => new PhpRedisLocks($server, $tokens));
