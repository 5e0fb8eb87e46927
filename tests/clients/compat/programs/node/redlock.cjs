"use strict";

const Redlock = require("redlock");
const { serve } = require("./serving.cjs");

const patiently = { retryCount: 200, retryDelay: 100, retryJitter: 20 };

serve({ waits: true }, (client) => {
  const held = new Map();
  const take = (options) => async (name, ms) => {
    const redlock = new Redlock([client], options);
    try {
      held.set(name, await redlock.lock(name, ms));
    } catch (error) {
      if (error instanceof Redlock.LockError) return false;
      throw error;
    }
  };
  return {
    take: take({ retryCount: 0 }),
    wait: take(patiently),
    extend: async (name, ms) => held.set(name, await held.get(name).extend(ms)),
    release: (name) => held.get(name).unlock(),
  };
});
