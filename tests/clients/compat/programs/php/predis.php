<?php

require __DIR__ . '/serving.php';
require __DIR__ . '/by_hand.php';

final class PredisLocks extends ByHand
{
    private Predis\Client $client;

    public function __construct(Server $server, ArrayObject $tokens)
    {
        parent::__construct($tokens);
        $nodes = array_map(fn ($address) => "tcp://$address", $server->addresses);
        $this->client = match ($server->way) {
            'cluster' => new Predis\Client($nodes, ['cluster' => 'redis']),
            'sentinel' => new Predis\Client($nodes, ['replication' => 'sentinel', 'service' => 'resplock']),
            default => new Predis\Client($nodes[0]),
        };
    }

    protected function setNxPx(string $key, string $value, int $ms): bool
    {
        return (string) $this->client->set($key, $value, 'PX', $ms, 'NX') === 'OK';
    }

    protected function eval(string $script, string $key, string ...$arguments): int
    {
        return $this->client->eval($script, 1, $key, ...$arguments);
    }
}

serve([], fn ($server, $tokens) => new PredisLocks($server, $tokens));
