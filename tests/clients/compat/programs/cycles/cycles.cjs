// Lock cycles with redis-semaphore, or with node-redlock on as many keys as the kind says. See ../../cycles.py.
"use strict";

const Redis = require("ioredis");

const ttlMs = 3_600_000;
const [kind, port, ...keys] = process.argv.slice(2);
const client = new Redis(Number(port), "127.0.0.1");

async function acquire(key) {
  if (kind === "semaphore") {
    const { Semaphore } = require("redis-semaphore");
    const semaphore = new Semaphore(client, key, 1000, { lockTimeout: ttlMs });
    await semaphore.acquire();
    return semaphore;
  }
  const Redlock = require("redlock").default;
  const resources = Array.from({ length: Number(kind) }, (_, index) => `${key}:${index}`);
  return new Redlock([client]).acquire(resources, ttlMs);
}

(async () => {
  for (const key of keys) await (await acquire(key)).release();
  client.disconnect();
})();
