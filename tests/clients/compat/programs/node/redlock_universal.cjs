"use strict";

const { createLock, IoredisAdapter } = require("redlock-universal");
const { serve } = require("./serving.cjs");

serve({ waits: true }, (client) => {
  const adapter = new IoredisAdapter(client);
  const held = new Map();
  const take = (options) => async (key, ttl) => {
    const lock = createLock({ adapter, key, ttl, ...options });
    try {
      held.set(key, { lock, handle: await lock.acquire() });
    } catch (error) {
      // The library raises the same error for a held lock and for a failed command.
      if (/is already held/.test(error.cause?.message)) return false;
      throw error;
    }
  };
  return {
    take: take({ retryAttempts: 0 }),
    wait: take({ retryAttempts: 200, retryDelay: 100 }),
    extend: (key, ttl) => held.get(key).lock.extend(held.get(key).handle, ttl),
    release: (key) => held.get(key).lock.release(held.get(key).handle),
  };
});
