/**
 * A granted lock: its renewal, its loss and its release.
 *
 * Invariant: the local deadline is never later than the moment at which the server may grant the lock
 * to another owner. The server starts a TTL when it executes a command, so the deadline counts from
 * when the command was sent, less a margin for clock drift.
 */

import { backoffMs, Call } from "./call.js";
import type { Cleanups } from "./cleanups.js";
import { isLockGone, LockLostError, UnavailableError } from "./errors.js";
import type { Limits, Nodes } from "./nodes.js";
import { type Command, field } from "./resp.js";
import { clearTimeout, Interrupt, now, setTimeout } from "./time.js";

const MARGIN_FRACTION = 0.02;
const MARGIN_MS = 2;
const RENEW_AFTER_FRACTION = 1 / 3;
/** The fraction of the TTL by which an optional command may be expected to delay a renewal. */
const SLACK_FRACTION = 1 / 20;
/** The fraction of the TTL after which a renewal is also sent to the next node. */
const PATIENCE_FRACTION = 1 / 6;
const BACKOFF_FRACTION = 1 / 12;
const RELEASE_LOST_TIMEOUT_MS = 1_000;

/** A lock that is renewed, and keeps the process alive, until it is released or lost. */
export interface Lock extends AsyncDisposable {
  readonly name: string;
  /** The random ID under which the server knows this holder. */
  readonly owner: string;
  /** The fencing token, which increases with every grant. Send it with each protected write. */
  readonly token: number;
  /** The semaphore slot, if the `slot` option was set. */
  readonly slot: number | undefined;
  /**
   * Aborted when the work should stop: the lock is lost, the client closes, `withLock` is canceled, or
   * the release is about to be sent.
   */
  readonly signal: AbortSignal;
  /**
   * Throw `LockLostError` unless the lock is still held. This reads the clock, so it is accurate even
   * if a blocked event loop has kept `signal` from firing.
   */
  throwIfLost(): void;
  /**
   * Release the lock. Throws `LockLostError` if it was lost. After `UnavailableError`, the client retries
   * in the background until the lock expires or the client is closed, and later calls succeed. Otherwise,
   * they have the same result. The end of an `await using` block throws the loss unless `throwIfLost` has,
   * inside a `SuppressedError` if the block is throwing another error.
   */
  release(): Promise<void>;
}

export interface Grant {
  name: string;
  owner: string;
  token: number;
  slot: number | undefined;
  ttlMs: number;
  /** Infinity means no limit. */
  maxHoldMs: number;
  /** A time no later than the start of the TTL. */
  sentAt: number;
}

export function renewal({ name, owner, token, ttlMs }: Grant): Command {
  return ["LOCK.RENEW", name, owner, "VERSION", token, "TTL", ttlMs];
}

/** Return a call that only a reply with the grant's fencing token ends successfully. */
export function renewalCall({ token }: Grant, interrupt: Interrupt): Call {
  return new Call(interrupt, (reply) => field(reply, "version") === token);
}

export function renewalLimits(ttlMs: number): Limits {
  return { patienceMs: ttlMs * PATIENCE_FRACTION, backoffMaxMs: ttlMs * BACKOFF_FRACTION, isUrgent: true };
}

export function localDeadline(sentAt: number, ttlMs: number): number {
  return sentAt + ttlMs * (1 - MARGIN_FRACTION) - MARGIN_MS;
}

export class HeldLock implements Lock {
  readonly name: string;
  readonly owner: string;
  readonly token: number;
  readonly slot: number | undefined;
  readonly #nodes: Nodes;
  readonly #cleanups: Cleanups;
  readonly #grant: Grant;
  readonly #onEnd: () => void;
  readonly #stopRenewal = new Interrupt();
  /** The end of the maximum hold time. */
  readonly #holdUntil: number;
  #deadline = 0;
  /** When the next renewal is due, or the one in progress was. */
  #renewAt = 0;
  #timer: NodeJS.Timeout | undefined;
  #keepsAlive = true;
  /** The renewal that is in progress. */
  #renewal: Call | undefined;
  /** Created on demand, because it is expensive and short locks rarely need it. */
  #controller: AbortController | undefined;
  #loss: LockLostError | undefined;
  #hasThrownLoss = false;
  #release: Promise<void> | undefined;

  /** `onEnd` is called when the lock is lost, and when its release has finished. */
  constructor(nodes: Nodes, cleanups: Cleanups, grant: Grant, onEnd: () => void) {
    this.name = grant.name;
    this.owner = grant.owner;
    this.token = grant.token;
    this.slot = grant.slot;
    this.#nodes = nodes;
    this.#cleanups = cleanups;
    this.#grant = grant;
    this.#onEnd = onEnd;
    this.#holdUntil = now() + grant.maxHoldMs;
    this.#startTtl(grant.sentAt);
  }

  get signal(): AbortSignal {
    this.#checkDeadline();
    this.#controller ??= new AbortController();
    if (this.#release) this.#controller.abort();
    return this.#controller.signal;
  }

  throwIfLost(): void {
    this.#checkDeadline();
    if (this.#loss) {
      this.#hasThrownLoss = true;
      throw this.#loss;
    }
    if (this.#release) throw new LockLostError(this.name, new Error("it was released"));
  }

  /** Throw if the work should not start. */
  throwIfStopped(): void {
    this.#checkDeadline();
    this.#controller?.signal.throwIfAborted();
  }

  release(): Promise<void> {
    this.#checkDeadline();
    if (!this.#release) {
      this.#stopRenewing();
      // Work that is still running must stop before another owner can get the lock. The abort comes
      // after the assignment, because a listener may call this method again.
      const { promise, resolve } = Promise.withResolvers<void>();
      this.#release = promise;
      this.#controller?.abort();
      resolve(this.#sendRelease()); // now, so that the caller's next acquire cannot overtake it
    }
    return this.#release;
  }

  async [Symbol.asyncDispose](): Promise<void> {
    // Throwing the loss a second time would wrap it in a SuppressedError, which callers do not expect.
    await this.release().catch((error) => this.#hasThrownLoss || Promise.reject(error));
  }

  /** Ask the work to stop. The lock is still renewed. */
  stop(reason: unknown): void {
    this.#controller ??= new AbortController();
    this.#controller.abort(reason);
  }

  /** Return whether a renewal that starts at this time is still on schedule. */
  canRenewAt(time: number): boolean {
    return time <= this.#renewAt + this.#grant.ttlMs * SLACK_FRACTION;
  }

  /** Renew early, to detect a loss, if the TTL started this long ago. */
  renewIfOlderThan(ageMs: number): void {
    const startedAt = this.#renewAt - this.#grant.ttlMs * RENEW_AFTER_FRACTION;
    if (!this.#renewal && now() - startedAt >= ageMs && this.isHeld) void this.#renew();
  }

  /** Let the process exit between renewals. */
  unref(): void {
    this.#keepsAlive = false;
    this.#timer?.unref();
  }

  /** Mark the lock as lost, unless its release has started: a renewal may fail because of that. */
  lose(cause: Error): void {
    if (this.#loss || this.#release) return;
    this.#loss = new LockLostError(this.name, cause);
    this.#stopRenewing();
    this.stop(this.#loss);
    this.#onEnd();
  }

  #checkDeadline(): void {
    const time = now();
    if (time >= this.#deadline) this.#expire();
    else if (time >= this.#holdUntil) this.#exceedMaxHold();
  }

  /** The work may still be running, so the lock is left to expire. */
  #exceedMaxHold(): void {
    this.lose(new Error(`it reached its maximum hold time of ${this.#grant.maxHoldMs} ms`));
  }

  #expire(): void {
    const cause = this.#renewal?.failure;
    const detail = cause ? ` (${cause.message})` : "";
    this.lose(new Error(`it was not renewed in time${detail}`, cause ? { cause } : {}));
  }

  #startTtl(sentAt: number): void {
    const { ttlMs } = this.#grant;
    this.#deadline = localDeadline(sentAt, ttlMs);
    this.#renewAt = sentAt + ttlMs * RENEW_AFTER_FRACTION;
    this.#setTimer(this.#renewAt, () => void this.#renew());
  }

  /** Schedule `action`, unless the maximum hold time ends first. */
  #setTimer(at: number, action: () => void): void {
    clearTimeout(this.#timer);
    this.#timer =
      at < this.#holdUntil
        ? setTimeout(action, Math.max(Math.floor(at - now()), 0))
        : setTimeout(() => this.#exceedMaxHold(), Math.max(Math.ceil(this.#holdUntil - now()), 0));
    if (!this.#keepsAlive) this.#timer.unref();
  }

  #stopRenewing(): void {
    clearTimeout(this.#timer);
    this.#stopRenewal.trigger(undefined);
  }

  get isHeld(): boolean {
    this.#checkDeadline();
    return !this.#loss && !this.#release;
  }

  /** Retry after any error, until the lock is renewed, lost or released. */
  async #renew(): Promise<void> {
    const { ttlMs } = this.#grant;
    const onFailure = (failure: Error) =>
      this.#nodes.failedRenewals.log(
        `failed to renew the lock ${JSON.stringify(this.name)}, retrying`,
        failure,
      );
    const limits = { ...renewalLimits(ttlMs), retryTimeoutMs: Infinity, onFailure };
    const call = renewalCall(this.#grant, this.#stopRenewal);
    this.#renewal = call;
    this.#setTimer(this.#deadline, () => this.#expire());
    while (this.isHeld) {
      try {
        await this.#nodes.send(renewal(this.#grant), call, limits);
        if (this.isHeld) this.#startTtl(call.sentAt);
        this.#renewal = undefined;
        return;
      } catch (error) {
        if (isLockGone(error)) return this.lose(error);
        if (!this.isHeld) return;
        call.failure = error as Error;
        onFailure(call.failure);
        await this.#stopRenewal.sleep(backoffMs(Infinity, limits.backoffMaxMs)).catch(() => {});
      }
    }
  }

  async #sendRelease(): Promise<void> {
    const command = ["LOCK.RELEASE", this.name, this.owner, "VERSION", this.token];
    const call = new Call();
    // The server may still have a lost lock, and the release also ends its lock-delay. The attempt
    // is also how the lock history learns of an overlap.
    const limits: Limits = this.#loss
      ? { limitMs: RELEASE_LOST_TIMEOUT_MS, deadline: now() + RELEASE_LOST_TIMEOUT_MS }
      : { deadline: this.#deadline };
    // The limits alone would wait for late replies, and for one attempt per node.
    const giveUp = () => call.interrupt.trigger(new UnavailableError(call.failure ?? new Error("no reply")));
    const timer = this.#loss && setTimeout(giveUp, RELEASE_LOST_TIMEOUT_MS);
    try {
      await this.#nodes.send(command, call, { ...limits, isUrgent: true });
    } catch (error) {
      if (error instanceof UnavailableError) {
        this.#cleanups.retryRelease(command, this.#deadline);
        if (!this.#loss) this.#release = Promise.resolve(); // for later calls, the error would be stale
      }
      if (!this.#loss && !isLockGone(error)) throw error;
      // After a lost reply, a missing lock means that the earlier attempt released it.
      if (isLockGone(error) && !call.mayHaveExecuted) this.#loss ??= new LockLostError(this.name, error);
    } finally {
      clearTimeout(timer);
      this.#onEnd();
    }
    if (this.#loss) throw this.#loss;
  }
}
