// The driver for examples/lock.mjs. A cancellation or a timeout aborts a signal.

import { once } from "node:events";
import { LockLostError, withLock } from "./lock.mjs";

const [name, ttlMs, timeoutMs, ...addresses] = process.argv.slice(2);
const urls = addresses.map((address) => `redis://${address}`);
const canceled = new AbortController();
process.on("SIGTERM", () => canceled.abort());
if (Number(timeoutMs)) setTimeout(() => canceled.abort(), Number(timeoutMs)).unref();

async function work(token, signal) {
  signal.addEventListener("abort", () => console.log("stopping"));
  console.log(`started ${token}`);
  await once(process.stdin.resume(), "end");
}

// There is no process.exit(), so a connection or timer that the client leaves behind fails the scenario.
try {
  await withLock(urls, name, Number(ttlMs), work, { signal: canceled.signal });
} catch (error) {
  if (error instanceof LockLostError) process.exitCode = 123;
  else if (error === canceled.signal.reason) process.exitCode = 124;
  else throw error;
}
