"use strict";

const { lock, tryLock } = require("simple-redis-mutex");
const { open } = require("../node_redis.cjs");
const { serve } = require("./serving.cjs");

// `refreshTimeout` cannot change the TTL, which the case for `extend` requires.
const about = { key: "@simple-redis-mutex:lock-*", waits: true, extends: false };

function locks(client) {
  const held = new Map();
  return {
    take: async (name, timeout) => {
      const [isTaken, release] = await tryLock(client, name, { timeout });
      if (isTaken) held.set(name, release);
      return isTaken;
    },
    wait: async (name, timeout) => {
      // Polling is slower than the case's deadline, so only the release script's message ends the wait.
      const release = await lock(client, name, { timeout, pollingInterval: 60_000 });
      held.set(name, release);
      await release.refreshTimeout();
    },
    release: (name) => held.get(name)(),
  };
}

serve(about, locks, open);
