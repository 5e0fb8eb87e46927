// Locks with ioredis, for clients.py. Usage: node ioredis.cjs OWNER_PREFIX
// A lock's name is KEY,NUMBER,WAIT_MS. The number is part of the owner.
"use strict";

const { setTimeout: sleep } = require("node:timers/promises");
const { serve } = require("../../compat/programs/node/serving.cjs");

const prefix = process.argv[2];
const ifOwner = (command) =>
  `if redis.call('get', KEYS[1]) == ARGV[1] then return redis.call(${command}) else return 0 end`;

serve({ prefix }, (client) => {
  client.options.maxRetriesPerRequest = 0; // Report a lost reply, instead of resending the command.
  client.options.retryStrategy = () => 100;
  const run = async (command, name, ...words) => {
    const [key, number] = name.split(",");
    return (await client.eval(ifOwner(command), 1, key, prefix + number, ...words)) === 1;
  };
  return {
    take: async (name, ms) => {
      const [key, number, waitMs] = name.split(",");
      const deadline = performance.now() + Number(waitMs);
      while ((await client.set(key, prefix + number, ...(ms ? ["PX", ms] : []), "NX")) !== "OK") {
        if (performance.now() >= deadline) return false;
        await sleep(25);
      }
    },
    extend: (name, ms) => run("'pexpire', KEYS[1], ARGV[2]", name, ms),
    release: (name) => run("'del', KEYS[1]", name),
  };
});
