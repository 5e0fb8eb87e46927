/**
 * Learn of lost locks immediately, through LOCK.WATCH on the shared connection.
 *
 * The server overlaps a connection's commands only while they are of one type. A watch or a check waits for
 * the writes ahead of it, and the renewals behind it wait too. On slow disks that takes seconds, so these
 * commands are sent in batches, and only while every renewal can afford it.
 *
 * Invariant: each lock is checked once after its owner is watched, so no earlier loss is missed.
 * Errors and delays here do not affect safety, because the next renewal also detects a loss.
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
/** The server runs this many reads of a connection together. More would take another round. */
const CHECKS_MAX = 16;
/** The time between a lock's renewals, at most, while its watch is postponed. */
const POLL_INTERVAL_MS = 5_000;

export class Watcher {
  readonly #nodes: Nodes;
  /** The held locks, each with the time of its grant. */
  readonly #locks = new Map<HeldLock, number>();
  /** The locks whose owners `#connection` watches. A map by owner would hash a long string for every release. */
  readonly #watched = new Set<HeldLock>();
  /** The watched locks that have not been checked yet. */
  readonly #unchecked = new Set<HeldLock>();
  /** The owners that `#connection` still watches, although their locks have ended. */
  readonly #ended: string[] = [];
  #connection: Connection | undefined;
  /** The connection on which checks are in flight. */
  #checking: Connection | undefined;
  #timer: NodeJS.Timeout | undefined;

  constructor(nodes: Nodes) {
    this.#nodes = nodes;
    nodes.renewalsHaveSlack = () => this.#hasSlack();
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
    this.#unchecked.delete(lock);
    if (this.#watched.delete(lock)) this.#ended.push(lock.owner);
  }

  /** Return whether every renewal can wait for the writes in flight, and then for one read. */
  #hasSlack(): boolean {
    const until = now() + 2 * this.#nodes.latencyMs;
    for (const lock of this.#locks.keys()) if (!lock.canRenewAt(until)) return false;
    return true;
  }

  #update(): void {
    if (this.#locks.size === 0) {
      clearInterval(this.#timer);
      this.#timer = undefined;
      if (this.#connection) this.#updateWatches(this.#connection);
      return;
    }
    const connection = this.#nodes.shared();
    if (connection.silenceMs >= REPLY_TIMEOUT_MS) this.#nodes.failOver(connection);
    if (!connection.isReady) return;
    if (connection !== this.#connection) {
      this.#connection = connection;
      this.#watched.clear();
      this.#unchecked.clear();
      this.#ended.length = 0;
      connection.onPush = (items) => this.#receive(items);
    }
    if (this.#checking === connection) return;
    // An idle connection has nothing that a watch could wait for.
    if (connection.isIdle || this.#hasSlack()) this.#updateWatches(connection);
    else this.#pollUnwatched();
    void this.#checkAll(connection);
  }

  /** Many locks with short TTLs can postpone a watch indefinitely. An early renewal delays none of them. */
  #pollUnwatched(): void {
    let count = 0;
    for (const lock of this.#locks.keys()) {
      if (++count > OWNERS_MAX) break;
      if (!this.#watched.has(lock)) lock.renewIfOlderThan(POLL_INTERVAL_MS);
    }
  }

  #updateWatches(connection: Connection): void {
    const send = (command: string, owners: string[]) => {
      if (owners.length > 0) connection.send([command, ...owners]).catch(() => {}); // it may be denied
    };
    const added: string[] = [];
    for (const [lock, grantedAt] of this.#locks) {
      if (this.#watched.size >= OWNERS_MAX || now() - grantedAt < INTERVAL_MS) break;
      if (this.#watched.has(lock)) continue;
      this.#watched.add(lock);
      this.#unchecked.add(lock);
      added.push(lock.owner);
    }
    send("LOCK.UNWATCH", this.#ended.splice(0));
    send("LOCK.WATCH", added);
  }

  async #checkAll(connection: Connection): Promise<void> {
    this.#checking = connection;
    while (connection === this.#connection && this.#unchecked.size > 0 && this.#hasSlack()) {
      const batch = this.#unchecked.values().take(CHECKS_MAX).toArray();
      await Promise.all(batch.map((lock) => this.#check(lock, connection)));
    }
    if (this.#checking === connection) this.#checking = undefined;
  }

  async #check(lock: HeldLock, connection: Connection): Promise<void> {
    this.#unchecked.delete(lock);
    try {
      const isHeld = await connection.send(["LOCK.CHECK", lock.name, lock.token]);
      if (isHeld === 0) lock.lose(new Error("the server has ended it"));
    } catch (error) {
      // A retry after BUSY would compete with the application's commands for the user's rate limit.
      if (!hasCode(error, "BUSY") && isNodeFailure(error as Error)) connection.retire(error as Error);
    }
  }

  #receive([kind, event, _database, _name, owner, token, reason]: unknown[]): void {
    const lock = this.#watched.values().find((each) => each.owner === owner);
    if (kind !== "lock" || !lock || lock.token !== token) return;
    lock.lose(new Error(`the server reported it as ${event}${reason ? ` (${reason})` : ""}`));
  }
}
