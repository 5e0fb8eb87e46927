/**
 * The lookups of one host name. A slow lookup outlives its connection: it also serves the connections that
 * started after it, and is reused for twice as long as it took. Otherwise, each retry would time out too.
 */

import dns from "node:dns";
import type { LookupFunction } from "node:net";
import type { Tasks } from "./tasks.js";
import { now, setImmediate } from "./time.js";

/** The result of a faster lookup is not reused. */
const SLOW_MS = 250;
const REUSE_MAX_MS = 10_000;
/** Each lookup blocks a thread of Node.js's small pool, but one that is this old may never end. */
const REPEAT_AFTER_MS = 2_000;
/** A client has fewer connections than this, so older callbacks belong to closed ones. */
const CALLBACKS_MAX = 64;

type Callback = Parameters<LookupFunction>[2];

export class Lookups {
  #callbacks: Callback[] = [];
  #startedAt = -Infinity;
  #reusable: { result: Parameters<Callback>; until: number } | undefined;

  constructor(
    readonly customLookup: LookupFunction | undefined,
    readonly tasks?: Tasks,
  ) {}

  /** Like `dns.lookup`. It never calls back synchronously, before the socket has its listeners. */
  readonly lookup: LookupFunction = (name, options, callback) => {
    const reusable = this.#reusable;
    if (reusable && now() < reusable.until) return void setImmediate(() => callback(...reusable.result));
    this.#callbacks = [...this.#callbacks, callback].slice(-CALLBACKS_MAX);
    if (this.#callbacks.length > 1 && now() - this.#startedAt < REPEAT_AFTER_MS) return;
    const startedAt = now();
    this.#startedAt = startedAt;
    const endTask = this.tasks?.start();
    const finish: Callback = (...result) => {
      endTask?.();
      const tookMs = now() - startedAt;
      const until = now() + Math.min(2 * tookMs, REUSE_MAX_MS);
      const [error] = result;
      if (!error) this.#reusable = tookMs >= SLOW_MS ? { result, until } : undefined;
      for (const each of this.#callbacks.splice(0)) setImmediate(() => each(...result));
    };
    try {
      (this.customLookup ?? (dns.lookup as LookupFunction))(name, options, finish);
    } catch (cause) {
      finish(new Error(`the lookup of ${name} failed`, { cause }), []);
    }
  };
}
