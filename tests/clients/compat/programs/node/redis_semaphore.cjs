"use strict";

const { Mutex, Semaphore } = require("redis-semaphore");
const { serve } = require("./serving.cjs");

// They end with their TTL. That the library renews them otherwise is tried in ../redis_semaphore.cjs.
const options = { refreshInterval: 0, retryInterval: 20 };

serve({ key: "mutex:*", waits: true, permits: true, extends: false }, (client) => {
  const held = new Map();
  const take = async (name, lock) => {
    held.set(name, lock);
    return lock.tryAcquire();
  };
  return {
    take: (name, ms) => take(name, new Mutex(client, name, { ...options, lockTimeout: ms, acquireAttemptsLimit: 1 })),
    wait: (name, ms) => take(name, new Mutex(client, name, { ...options, lockTimeout: ms, acquireTimeout: 20_000 })),
    permit: (name, ms) =>
      take(name, new Semaphore(client, name, 2, { ...options, lockTimeout: ms, acquireAttemptsLimit: 1 })),
    release: (name) => held.get(name).release(),
  };
});
