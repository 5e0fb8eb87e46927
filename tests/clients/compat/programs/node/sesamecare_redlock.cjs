"use strict";

const { ExecutionError, Redlock, ResourceLockedError } = require("@sesamecare-oss/redlock");
const { serve } = require("./serving.cjs");

const run = JSON.parse(process.env.COMPAT_RUN);
let users = 0;

serve({ waits: true }, (client) => {
  // The library's scripts select their own database (0), whichever one the connection uses. Connect every other
  // user to database 1, so that the cases fail if SELECT has no effect in a script.
  const selected = run.way !== "cluster" && users++ % 2 ? client.select(1) : null;
  const redlock = new Redlock([client], { retryCount: 0 });
  const held = new Map();
  const take = (options) => async (name, ms) => {
    await selected;
    try {
      held.set(name, await redlock.acquire([name], ms, options));
    } catch (error) {
      if (!(error instanceof ExecutionError)) throw error;
      const [cause] = (await error.attempts.at(-1)).votesAgainst.values();
      if (cause instanceof ResourceLockedError) return false;
      throw cause;
    }
  };
  return {
    take: take({}),
    wait: take({ retryCount: 200, retryDelay: 100, retryJitter: 20 }),
    extend: async (name, ms) => held.set(name, await held.get(name).extend(ms)),
    release: (name) => held.get(name).release(),
  };
});
