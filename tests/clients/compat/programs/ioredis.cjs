// ioredis, for clients.cjs and for the adapters in node/.
"use strict";

const { readFileSync } = require("node:fs");

const Redis = require("ioredis");

const quietly = (client) => client.on("error", () => {});

function open(run) {
  const files = Object.entries(run.tls || {}).map(([name, path]) => [name, readFileSync(path)]);
  const tls = run.tls ? { tls: Object.fromEntries(files) } : {};
  const { COMPAT_USER: username, COMPAT_PASSWORD: password, COMPAT_DB: db } = process.env;
  const login = username ? { username, password, db: Number(db) } : {};
  const options = { ...(run.protocol ? { protocol: run.protocol } : {}), ...tls, ...login };
  switch (run.way) {
    case "cluster":
      return new Redis.Cluster(
        run.addresses.map(([host, port]) => ({ host, port })),
        { redisOptions: options },
      );
    case "sentinel":
      return new Redis({
        sentinels: run.addresses.map(([host, port]) => ({ host, port })),
        name: "resplock",
        enableTLSForSentinelMode: Boolean(run.tls),
        sentinelTLS: tls.tls,
        sentinelUsername: username,
        sentinelPassword: password,
        ...options,
      });
    default:
      return new Redis({ host: run.host, port: run.port, ...options });
  }
}

async function connect(run) {
  const redis = quietly(open(run));
  await redis.ping();
  return {
    take: async (key, token, ms) => (await redis.set(key, token, "PX", ms, "NX")) === "OK",
    get: (key) => redis.get(key),
    call: (...words) => redis.call(...words),
    evaluate: (script, key, token) => redis.eval(script, 1, key, token),
    load: (script) => redis.script("LOAD", script),
    evaluateSha: (sha, key, token) => redis.evalsha(sha, 1, key, token),
    transaction: async (key, commands) => {
      const replies = await redis.multi(commands.map(([name, ...words]) => [name.toLowerCase(), ...words])).exec();
      return replies.map(([error, reply]) => {
        if (error) throw error;
        return reply;
      });
    },
    listen: async (channel, hear) => {
      const subscriber = quietly(open(run));
      subscriber.on("message", (_, message) => hear(message));
      await subscriber.subscribe(channel);
      return () => subscriber.quit();
    },
    close: () => redis.quit(),
  };
}

module.exports = { connect, open };
