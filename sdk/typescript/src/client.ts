/** The public API. */

import { ChildProcess } from "node:child_process";
import { Socket } from "node:net";
import { Duplex, isReadable, Readable } from "node:stream";
import { types } from "node:util";
import { Worker } from "node:worker_threads";
import { Acquisition } from "./acquisition.js";
import { Cleanups } from "./cleanups.js";
import { ClientClosedError, LockHeldError, LockLostError } from "./errors.js";
import { HeldLock, type Lock } from "./lock.js";
import { Nodes } from "./nodes.js";
import {
  type ClientOptions,
  checkClientOptions,
  checkDuration,
  checkLockOptions,
  type LockOptions,
  parseEndpoint,
} from "./options.js";
import { waitForLocks } from "./shutdown.js";
import { Waits } from "./waits.js";
import { Watcher } from "./watcher.js";

type Work<T> = (lock: Lock) => T | PromiseLike<T>;

const UNFINISHED =
  "the work of withLock returned a running Worker or ChildProcess, a generator or an unread stream, which would " +
  'run without the lock; await its "exit" event or consume it inside the work, or use acquire';

/**
 * Disconnects a client that is garbage collected without `close`. Each call, held lock and pending
 * cleanup refers to its client, but the objects that are registered here must not.
 */
const dropped = new FinalizationRegistry<[Waits, Nodes]>((parts) => {
  for (const part of parts) part.close();
});

/** A client for one cluster. Create one per process: it connects on demand, and holds any number of locks. */
export class Client implements AsyncDisposable {
  readonly #nodes: Nodes;
  readonly #watcher: Watcher;
  readonly #waits: Waits;
  readonly #cleanups: Cleanups;
  /** What `close` must stop and wait for. */
  readonly #active = new Set<Acquisition | HeldLock>();
  /** The locks that the caller must release, and may forget. */
  readonly #unscoped = new Set<HeldLock>();
  /** Resolved once the client is closed and nothing is active. */
  readonly #idle = Promise.withResolvers<void>();
  #closed: Promise<void> | undefined;

  /** Each URL names a node, in the form `redis[s]://[[USER]:PASSWORD@]HOST[:PORT][/DB]`. */
  constructor(urls: string | readonly string[], options: ClientOptions = {}) {
    checkClientOptions(options);
    const endpoints = [urls].flat().map((url) => parseEndpoint(url, options));
    if (endpoints.length === 0) throw new TypeError("at least one URL is required");
    if (new Set(endpoints.map((each) => each.database)).size > 1) {
      throw new TypeError("all URLs must have the same database");
    }
    const retryTimeoutMs = checkDuration("retryTimeoutMs", options.retryTimeoutMs ?? 10_000, 0);
    this.#nodes = new Nodes(endpoints, retryTimeoutMs, options, options.preferLeader);
    this.#watcher = new Watcher(this.#nodes);
    this.#waits = new Waits(this.#nodes, this.#watcher);
    this.#cleanups = new Cleanups(this.#nodes, () => this.#waits.close());
    dropped.register(this, [this.#waits, this.#nodes]);
  }

  /**
   * Acquire the lock, run `work`, release the lock, and return the result of `work`.
   *
   * Throws like `acquire`, and throws `LockLostError` if the lock was lost before `work` returned.
   * After a cancellation, the lock is renewed until `work` returns. If its result is a running `Worker` or
   * `ChildProcess`, a generator or an unread stream, this releases the lock, leaves the result intact, and throws
   * `TypeError`.
   */
  withLock<T>(name: string, work: Work<T>): Promise<T>;
  withLock<T>(name: string, options: LockOptions, work: Work<T>): Promise<T>;
  async withLock<T>(name: string, ...rest: [Work<T>] | [LockOptions, Work<T>]): Promise<T> {
    const [options, work]: [LockOptions, Work<T>] = rest.length === 1 ? [{}, rest[0]] : rest;
    const lock = await this.#acquire(name, options);
    const stopListening = forwardAbort(options.signal, lock);
    let result: T;
    try {
      lock.throwIfStopped();
      result = await work(lock);
      if (isUnfinished(result) && lock.isHeld) throw new TypeError(UNFINISHED);
    } catch (error) {
      // The loss is probably why the work failed. Any other failure to release matters less.
      await lock.release().catch((failure) => {
        if (!(failure instanceof LockLostError)) return;
        if (failure !== error) failure.suppressed = error;
        throw failure;
      });
      throw error;
    } finally {
      stopListening?.();
    }
    await lock.release();
    return result;
  }

  /**
   * Wait in the lock's queue, and return the lock. Release it with `await using` or `release`.
   *
   * Throws `LockHeldError` after `waitMs`, `UnavailableError`, `ServerError`, `ClientClosedError`, or
   * the reason of `signal`.
   */
  async acquire(name: string, options: LockOptions = {}): Promise<Lock> {
    const lock = await this.#acquire(name, options);
    this.#unscoped.add(lock);
    if (this.#closed) lock.unref();
    return lock;
  }

  /** Like `acquire`, but return null instead of waiting. */
  async tryAcquire(name: string, options: Omit<LockOptions, "waitMs"> = {}): Promise<Lock | null> {
    checkLockOptions(options);
    try {
      return await this.acquire(name, { ...options, waitMs: 0 });
    } catch (error) {
      if (error instanceof LockHeldError) return null;
      throw error;
    }
  }

  /**
   * Cancel all waits, abort the signals of all held locks, wait until those are released or lost, and
   * disconnect. No lock is taken away from running work, so do not await this while holding one.
   * If it waits for more than five seconds, a process warning names the locks.
   */
  close(): Promise<void> {
    if (!this.#closed) {
      const disconnected = this.#idle.promise.then(async () => {
        await this.#cleanups.flush();
        this.#waits.close();
        this.#nodes.close();
      });
      const heldNames = () =>
        [...this.#active].flatMap((each) => (each instanceof HeldLock ? [each.name] : []));
      this.#closed = this.#active.size === 0 ? disconnected : waitForLocks(disconnected, heldNames);
      for (const lock of this.#unscoped) lock.unref();
      const reason = new ClientClosedError();
      for (const each of this.#active) each.stop(reason);
      if (this.#active.size === 0) this.#idle.resolve();
    }
    return this.#closed;
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.close();
  }

  async #acquire(name: string, options: LockOptions): Promise<HeldLock> {
    if (this.#closed) throw new ClientClosedError();
    checkLockOptions(options);
    const acquisition = new Acquisition(this.#nodes, this.#waits, this.#cleanups, name, options);
    const stopListening = forwardAbort(options.signal, acquisition);
    this.#active.add(acquisition);
    try {
      const lock = new HeldLock(this.#nodes, this.#cleanups, await acquisition.run(), () => {
        this.#watcher.delete(lock);
        this.#unscoped.delete(lock);
        this.#forget(lock);
      });
      this.#active.add(lock);
      this.#watcher.add(lock);
      if (this.#closed) lock.stop(new ClientClosedError()); // closed just after the grant
      return lock;
    } finally {
      stopListening?.();
      this.#forget(acquisition);
    }
  }

  #forget(finished: Acquisition | HeldLock): void {
    this.#active.delete(finished);
    if (this.#closed && this.#active.size === 0) this.#idle.resolve();
  }
}

/** Return whether a result is still running, or has code that would run only when it is consumed. */
function isUnfinished(result: unknown): boolean {
  if (typeof result !== "object" || result === null) return false;
  if (result instanceof Worker) return result.threadId > 0;
  // A process that failed to start has no PID.
  if (result instanceof ChildProcess) return !!result.pid && (result.exitCode ?? result.signalCode) === null;
  if (result instanceof Readable) {
    // Methods such as `end` return their stream, which then has a consumer or all of its input.
    const hasAllInput = result instanceof Duplex && result.writableEnded;
    return result.readable && result.readableFlowing === null && !hasAllInput && !(result instanceof Socket);
  }
  const tag = Reflect.get(result, Symbol.toStringTag);
  const stream = result as ReadableStream;
  if (tag === "ReadableStream") return !stream.locked && isReadable(stream) !== false;
  return types.isGeneratorObject(result) || tag === "Iterator Helper";
}

/** Stop `target` when the signal is aborted. Return a function that removes the listener. */
function forwardAbort(signal: AbortSignal | undefined, target: Acquisition | HeldLock) {
  if (!signal) return undefined;
  const stop = () => target.stop(signal.reason);
  if (signal.aborted) stop();
  signal.addEventListener("abort", stop);
  return () => signal.removeEventListener("abort", stop);
}
