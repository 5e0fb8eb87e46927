// A resplock client for Node.js, built on ioredis. Copy this file without the demo at its end.
//
//     npm install ioredis
//     node lock.mjs 1 redis://127.0.0.1:7379
//
// It waits in the server's queue, renews the lock, and reports a lost lock. See docs/other-languages.md.

import { randomUUID } from "node:crypto";
import { setTimeout as sleep } from "node:timers/promises";
import { pathToFileURL } from "node:url";
import Redis from "ioredis";

const LOCK_LOST = /^(NOTHELD|NOTOWNER|STALE)\b/;
const RETRYABLE = /^(CLUSTERDOWN|LOADING|BUSY|NOQUORUM|TRYAGAIN|INDOUBT|MOVED)\b/;
const WAIT_MS = 600_000;
const WAIT_REPLY_TIMEOUT_MS = 15_000; // a wait then moves to the next node, in case this one is hung
const REPLY_TIMEOUT_MS = 1_000;
const RETRY_DELAY_MS = 50;
const RELEASE_TIMEOUT_MS = 10_000;
const CLEANUP_TIMEOUT_MS = 3_000; // for a canceled wait or a lost lock, which expire anyway

/** The lock was lost while the work was running. */
export class LockLostError extends Error {}

/**
 * Acquire the lock `name`, run `work(token, signal)`, release the lock, and return the work's result.
 *
 * `urls` are the nodes. `ttlMs` is how long the lock outlives this process if it crashes. The work should send the
 * fencing token with its writes, and stop when its signal is aborted. If the lock was lost, this throws LockLostError.
 *
 * Aborting the optional `signal` cancels the wait, or asks the work to stop. The lock is renewed until the work returns.
 */
export async function withLock(urls, name, ttlMs, work, { signal } = {}) {
  signal?.throwIfAborted();
  const lock = new Lock(urls, name, ttlMs);
  const stopWork = new AbortController();
  const cancel = () => stopWork.abort(signal.reason);
  signal?.addEventListener("abort", cancel);
  try {
    await lock.acquire(stopWork.signal);
    let loss;
    const workDone = new AbortController();
    const renewing = lock.keepRenewing(workDone.signal).catch((cause) => {
      if (workDone.signal.aborted) return;
      loss = new LockLostError(`lost the lock ${name}: ${cause.message}`, { cause });
      stopWork.abort(loss);
    });
    const [outcome] = await Promise.allSettled([(async () => work(lock.token, stopWork.signal))()]);
    workDone.abort();
    await renewing;
    const [release] = await Promise.allSettled([lock.release(loss ? CLEANUP_TIMEOUT_MS : RELEASE_TIMEOUT_MS)]);
    if (loss) throw loss;
    if (outcome.status === "rejected") throw outcome.reason;
    if (release.status === "rejected") throw release.reason;
    return outcome.value;
  } finally {
    signal?.removeEventListener("abort", cancel);
    lock.disconnect();
  }
}

class Lock {
  owner = randomUUID();
  token; // the fencing token
  deadline; // the lock is guaranteed to be held until this value of performance.now()
  client; // the connection to urls[0], if there is one

  constructor(urls, name, ttlMs) {
    Object.assign(this, { urls: [...urls], name, ttlMs });
  }

  async acquire(signal) {
    try {
      for (;;) {
        const options = ["TTL", this.ttlMs, "WAIT", WAIT_MS, "REQUEST", randomUUID()];
        const { reply } = await this.send("LOCK.ACQUIRE", options, WAIT_REPLY_TIMEOUT_MS, Infinity, signal);
        if (reply[1] !== "granted") continue;
        this.token = reply[3];
        try {
          return await this.renew(Infinity, signal); // the grant may be old, so it gives no deadline
        } catch (error) {
          if (signal.aborted || !LOCK_LOST.test(error.message)) throw error;
        }
      }
    } catch (error) {
      // Leave the queue, and release a grant whose reply has not arrived. At least one of the two fails.
      const deadline = performance.now() + CLEANUP_TIMEOUT_MS;
      for (const command of ["LOCK.CANCEL", "LOCK.RELEASE"]) {
        await this.send(command, [], REPLY_TIMEOUT_MS, deadline).catch(() => {});
      }
      throw signal.aborted ? signal.reason : error;
    }
  }

  /** Renew the lock until it is lost or the signal is aborted, and then throw. */
  async keepRenewing(signal) {
    for (;;) {
      await sleep(this.ttlMs / 3, undefined, { signal });
      await this.renew(this.deadline, signal);
    }
  }

  async renew(deadline, signal) {
    const options = ["VERSION", this.token, "TTL", this.ttlMs];
    const { sentAt } = await this.send("LOCK.RENEW", options, this.ttlMs / 6, deadline, signal);
    this.deadline = sentAt + this.ttlMs * 0.98; // the server started the TTL later; 2% allows for clock drift
  }

  async release(timeoutMs) {
    try {
      await this.send("LOCK.RELEASE", ["VERSION", this.token], REPLY_TIMEOUT_MS, performance.now() + timeoutMs);
    } catch (cause) {
      if (!LOCK_LOST.test(cause.message)) throw cause;
      // After a retry, this error can mean that an earlier attempt succeeded and its reply was lost.
      if (!cause.isRetry) throw new LockLostError(`lost the lock ${this.name}: ${cause.message}`, { cause });
    }
  }

  /** Send an idempotent command for this lock and owner to each node in turn, until one replies. */
  async send(command, options, timeoutMs, deadline, signal) {
    const limit = (promise, ms) => withTimeout(promise, Math.min(ms, deadline - performance.now()), signal);
    for (let isRetry = false; performance.now() < deadline; ) {
      signal?.throwIfAborted();
      let sentAt;
      try {
        if (!this.client) {
          this.client = new Redis(this.urls[0], { retryStrategy: () => null, disconnectTimeout: 0 });
          this.client.on("error", () => {}); // the pending command gets an error too
          await limit(this.client.ping(), REPLY_TIMEOUT_MS); // do not start a long wait on a hung node
        }
        sentAt = performance.now();
        return { sentAt, reply: await limit(this.client.call(command, this.name, this.owner, ...options), timeoutMs) };
      } catch (error) {
        if (error?.name === "ReplyError" && !RETRYABLE.test(error.message)) throw Object.assign(error, { isRetry });
        isRetry ||= sentAt !== undefined;
        this.disconnect();
        this.urls.push(this.urls.shift());
        await sleep(Math.max(0, Math.min(RETRY_DELAY_MS, deadline - performance.now())), undefined, { signal });
      }
    }
    throw new Error(`${command} timed out`);
  }

  disconnect() {
    this.client?.disconnect(); // ioredis does not reconnect after this, so the next attempt creates a new client
    this.client = undefined;
  }
}

/** Settle like `promise`, but reject after `ms` or when the signal is aborted. */
function withTimeout(promise, ms, signal) {
  let timer, abort;
  return new Promise((resolve, reject) => {
    promise.then(resolve, reject);
    signal?.throwIfAborted();
    timer = setTimeout(reject, Math.max(0, ms), new Error("timed out"));
    abort = () => reject(signal.reason);
    signal?.addEventListener("abort", abort);
  }).finally(() => {
    clearTimeout(timer);
    if (abort) signal?.removeEventListener("abort", abort);
  });
}

// Demo: hold the lock five times, for the given number of seconds each.
if (import.meta.url === pathToFileURL(process.argv[1]).href) {
  const [seconds, ...urls] = process.argv.slice(2);
  for (let round = 0; round < 5; round++) {
    await withLock(urls, "example", 10_000, async (token, signal) => {
      console.log(`started ${token}`);
      await sleep(seconds * 1_000, undefined, { signal }).catch(() => {});
      console.log(signal.aborted ? `lost ${token}` : `finished ${token}`);
    }).catch((error) => console.error(error.message));
  }
}
