// Holds a lock five times with the TypeScript SDK, for the given number of seconds each. Install the
// package as docs/typescript.md describes, copy this file into your project, and run:
//
//     node lock.mjs 1 redis://127.0.0.1:7379
//
// Without URLs, it reads them from RESPLOCK_URL, separated by commas or spaces.
// Start several copies, and they take turns. Send LOCK.BREAK example, and the holder stops its work.

import { setTimeout as sleep } from "node:timers/promises";
import { Client, LockLostError } from "resplock";

const [seconds, ...urls] = process.argv.slice(2);
const variable = process.env.RESPLOCK_URL || "redis://127.0.0.1:7379";
const client = new Client(urls.length > 0 ? urls : variable.trim().split(/[,\s]+(?=rediss?:\/\/)/i));

for (let round = 0; round < 5; round++) {
  try {
    await client.withLock("example", { ttlMs: 10_000 }, async ({ token, signal }) => {
      console.log(`started ${token}`);
      // The signal is also aborted at the release.
      signal.addEventListener("abort", () => {
        if (signal.reason instanceof LockLostError) console.log(`lost ${token}`);
      });
      await sleep(seconds * 1_000, undefined, { signal });
      console.log(`finished ${token}`);
    });
  } catch (error) {
    if (!(error instanceof LockLostError)) throw error;
    console.error(error.message);
  }
}
await client.close();
