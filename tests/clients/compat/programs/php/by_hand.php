<?php
// Locks of clients that have none of their own: SET NX PX and scripts, as their users write them.

const RELEASE = "if redis.call('get', KEYS[1]) == ARGV[1] then return redis.call('del', KEYS[1]) else return 0 end";
const EXTEND = "if redis.call('get', KEYS[1]) == ARGV[1] then return redis.call('pexpire', KEYS[1], ARGV[2]) else return 0 end";

abstract class ByHand implements Locks
{
    public function __construct(private ArrayObject $tokens)
    {
    }

    abstract protected function setNxPx(string $key, string $value, int $ms): bool;

    abstract protected function eval(string $script, string $key, string ...$arguments): int;

    public function take(string $name, int $ms): bool
    {
        $token = bin2hex(random_bytes(16));
        if (!$this->setNxPx($name, $token, $ms)) {
            return false;
        }
        $this->tokens[$name] = $token;
        return true;
    }

    public function extend(string $name, int $ms): bool
    {
        return $this->eval(EXTEND, $name, $this->tokens[$name], (string) $ms) === 1;
    }

    public function release(string $name): bool
    {
        return $this->eval(RELEASE, $name, $this->tokens[$name]) === 1;
    }
}
