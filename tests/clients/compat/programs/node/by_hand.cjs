// ioredis has no locks of its own: SET NX PX and scripts, as its users write them.
"use strict";

const { randomUUID } = require("node:crypto");
const { serve } = require("./serving.cjs");

const RELEASE =
  "if redis.call('get', KEYS[1]) == ARGV[1] then return redis.call('del', KEYS[1]) else return 0 end";
const EXTEND =
  "if redis.call('get', KEYS[1]) == ARGV[1] then return redis.call('pexpire', KEYS[1], ARGV[2]) else return 0 end";

serve({}, (client) => {
  const tokens = new Map();
  return {
    take: async (name, ms) => {
      const token = randomUUID();
      if ((await client.set(name, token, "PX", ms, "NX")) !== "OK") return false;
      tokens.set(name, token);
    },
    extend: async (name, ms) => (await client.eval(EXTEND, 1, name, tokens.get(name), ms)) === 1,
    release: async (name) => (await client.eval(RELEASE, 1, name, tokens.get(name))) === 1,
  };
});
