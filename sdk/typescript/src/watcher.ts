/**
 * Learn of lost locks immediately, through LOCK.WATCH on the shared connection.
 *
 * Invariant: each lock is checked once after its owner is watched, so no earlier loss is missed.
 * Errors here do not affect safety, because the next renewal also detects a loss.
 */

import { type Connection, REPLY_TIMEOUT_MS } from "./connection.js";
import { hasCode, isNodeFailure } from "./errors.js";
import type { HeldLock } from "./lock.js";
import type { Nodes } from "./nodes.js";
import { clearInterval, now, setImmediate, setInterval } from "./time.js";

/** A lock that is released sooner than this costs no extra commands. */
const INTERVAL_MS = 250;
/** The server's limit per connection. */
const OWNERS_MAX = 256;

export class Watcher {
  readonly #nodes: Nodes;
  /** The held locks, each with the time of its grant. */
  readonly #locks = new Map<HeldLock, number>();
  /** The locks whose owners `#connection` watches. */
  readonly #watched = new Map<string, HeldLock>();
  #connection: Connection | undefined;
  #timer: NodeJS.Timeout | undefined;

  constructor(nodes: Nodes) {
    this.#nodes = nodes;
  }

  get holdsLocks(): boolean {
    return this.#locks.size > 0;
  }

  add(lock: HeldLock): void {
    this.#locks.set(lock, now());
    // After a blocked event loop, the immediate lets replies be read before the silence is judged.
    this.#timer ??= setInterval(() => setImmediate(() => this.#update()), INTERVAL_MS).unref();
  }

  delete(lock: HeldLock): void {
    this.#locks.delete(lock);
    if (this.#watched.delete(lock.owner)) {
      this.#connection?.send(["LOCK.UNWATCH", lock.owner]).catch(() => {});
    }
  }

  #update(): void {
    if (this.#locks.size === 0) {
      clearInterval(this.#timer);
      this.#timer = undefined;
      return;
    }
    const connection = this.#nodes.shared();
    if (connection.silenceMs >= REPLY_TIMEOUT_MS) this.#nodes.failOver(connection);
    if (!connection.isReady) return;
    if (connection !== this.#connection) {
      this.#connection = connection;
      this.#watched.clear();
      connection.onPush = (items) => this.#receive(items);
    }
    for (const [lock, grantedAt] of this.#locks) {
      if (this.#watched.size >= OWNERS_MAX || now() - grantedAt < INTERVAL_MS) break;
      if (!this.#watched.has(lock.owner)) void this.#watch(lock, connection);
    }
  }

  async #watch(lock: HeldLock, connection: Connection): Promise<void> {
    this.#watched.set(lock.owner, lock);
    connection.send(["LOCK.WATCH", lock.owner]).catch(() => {}); // the user may not be allowed to
    try {
      const isHeld = await connection.send(["LOCK.CHECK", lock.name, lock.token]);
      if (isHeld === 0) lock.lose(new Error("the server has ended it"));
    } catch (error) {
      // A retry after BUSY would compete with the application's commands for the user's rate limit.
      if (!hasCode(error, "BUSY") && isNodeFailure(error as Error)) connection.retire(error as Error);
    }
  }

  #receive([kind, event, _database, _name, owner, token, reason]: unknown[]): void {
    const lock = this.#watched.get(`${owner}`);
    if (kind !== "lock" || !lock || lock.token !== token) return;
    lock.lose(new Error(`the server reported it as ${event}${reason ? ` (${reason})` : ""}`));
  }
}
