"use strict";

const { serve } = require("./serving.cjs");

// The package is an ES module, and `import` ignores NODE_PATH.
import(require.resolve("syncguard/redis")).then(({ createRedisBackend }) =>
  serve({ key: "syncguard:*" }, (client) => {
    const backend = createRedisBackend(client);
    const ids = new Map();
    return {
      take: async (key, ttlMs) => {
        const { ok, lockId } = await backend.acquire({ key, ttlMs });
        if (ok) ids.set(key, lockId);
        return ok;
      },
      extend: async (key, ttlMs) => (await backend.extend({ lockId: ids.get(key), ttlMs })).ok,
      release: async (key) => (await backend.release({ lockId: ids.get(key) })).ok,
    };
  }),
);
