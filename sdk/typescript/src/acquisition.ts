/**
 * Acquire a lock despite lost replies, failovers and long waits.
 *
 * The first request does not wait, so an uncontended lock needs only one connection. A request ID makes each
 * request idempotent, and keeps its queue position when it is resent to another node.
 *
 * Invariants:
 * - A request that ends without a lock gives up its queue position and any grant.
 * - The client uses at most one grant per owner, so a late command cannot affect a later one, even after the
 *   server has forgotten the request.
 */

import { randomUUID } from "node:crypto";
import { Call } from "./call.js";
import type { Cleanups } from "./cleanups.js";
import { hasCode, isLockGone, LockHeldError, UnavailableError } from "./errors.js";
import { type Grant, localDeadline, renewal, renewalCall, renewalLimits } from "./lock.js";
import type { Limits, Nodes } from "./nodes.js";
import { acquireArguments, checkDuration, type LockOptions } from "./options.js";
import { type Command, field } from "./resp.js";
import { clearTimeout, Interrupt, now, setImmediate, setTimeout } from "./time.js";
import type { Waits } from "./waits.js";

/** The server's limit on WAIT. */
const WAIT_MAX_MS = 600_000;
const DRIFT_FRACTION = 0.02;
/** How long after the wait limit a reply is still accepted. */
const OVERRUN_MS = 2_000;
/** Node.js runs a timer with a longer delay immediately. */
const TIMER_MAX_MS = 2 ** 31 - 1;
/** How many grants of a try-lock may expire in transit. */
const TRY_REQUESTS_MAX = 3;
/** A grant that may be older than this fraction of its TTL is renewed before it is used. */
const CONFIRM_AFTER_FRACTION = 0.1;

interface Rejection {
  status: "held" | "timeout";
  owner: string | null;
  retry_after_ms: number;
  backoff_initial_ms: number;
  backoff_max_ms: number;
  backoff_multiplier: number;
  backoff_jitter: number;
}
type Reply = { status: "granted"; version: number; slot?: number } | { status: "lost" } | Rejection;

export class Acquisition {
  readonly #nodes: Nodes;
  readonly #waits: Waits;
  readonly #cleanups: Cleanups;
  readonly #name: string;
  /** Unique to one attempt, so two tasks exclude each other, and a counter can number requests. */
  #owner = "";
  readonly #ttlMs: number;
  readonly #maxHoldMs: number;
  readonly #arguments: Command;
  readonly #needsSlot: boolean;
  readonly #waitMs: number;
  readonly #deadline: number;
  readonly #limits: Limits & { deadline: number };
  readonly #interrupt = new Interrupt();
  #requestId = 0;
  /** The current request, while the server may have a waiter or a grant for it. */
  #call: Call | undefined;
  /** Set once a grant has expired in transit. */
  #expiry: Error | undefined;

  constructor(nodes: Nodes, waits: Waits, cleanups: Cleanups, name: string, options: LockOptions) {
    if (typeof name !== "string") throw new TypeError(`a lock name must be a string, but is ${name}`);
    const waitMs = checkDuration("waitMs", options.waitMs ?? (options.atLeastMs ? 0 : Infinity), 0);
    this.#nodes = nodes;
    this.#waits = waits;
    this.#cleanups = cleanups;
    this.#name = name;
    this.#ttlMs = Math.ceil(checkDuration("ttlMs", options.ttlMs ?? 30_000, 100));
    this.#maxHoldMs = checkDuration("maxHoldMs", options.maxHoldMs ?? Infinity, 1);
    this.#arguments = acquireArguments(options);
    this.#needsSlot = Boolean(options.slot);
    this.#waitMs = waitMs;
    this.#deadline = now() + waitMs;
    // An attempt that does not wait is still retried, for as long as the retry timeout allows.
    this.#limits = waitMs
      ? { deadline: this.#deadline, limitMs: waitMs + OVERRUN_MS }
      : { deadline: now() + nodes.retryTimeoutMs };
  }

  /** Make `run` throw `reason`. */
  stop(reason: unknown): void {
    this.#interrupt.trigger(reason);
  }

  async run(): Promise<Grant> {
    const limitMs = this.#waitMs + OVERRUN_MS;
    const hasLimit = this.#waitMs > 0 && limitMs <= TIMER_MAX_MS;
    // If the event loop was blocked, the reply may be in the socket. Immediates run after it is read.
    const timer = hasLimit ? setTimeout(() => setImmediate(() => this.#giveUp()), limitMs) : undefined;
    try {
      const grant = await this.#acquire();
      this.#interrupt.throwIfTriggered();
      return grant;
    } catch (error) {
      await this.#cancel();
      throw error;
    } finally {
      clearTimeout(timer);
    }
  }

  async #acquire(): Promise<Grant> {
    for (let polls = 0, expiries = 0; ;) {
      this.#owner = newOwner();
      let call = this.#newRequest();
      let reply = (await this.#nodes.send(this.#command(0), call, this.#limits)) as Reply;
      if (reply.status === "held" && now() < this.#deadline) {
        call = this.#newRequest();
        const outcome = await this.#wait(call);
        if (outcome === "queue full") {
          // The server does not remember this error, so a delayed copy could still join the queue.
          await this.#cancel();
          const delayMs = Math.min(advisedDelayMs(reply, polls++), this.#deadline - now());
          await this.#interrupt.sleep(Math.max(delayMs, 0));
          if (now() < this.#deadline) continue;
        } else {
          reply = outcome;
        }
      }
      if (reply.status === "granted") {
        const grant = await this.#confirm(reply.version, reply.slot, call.firstSentAt);
        if (grant) return grant;
      } else if (reply.status !== "lost") {
        this.#call = undefined;
        // A timeout before the deadline means CLIENT UNBLOCK, unless the longest WAIT has elapsed.
        if (now() < this.#deadline && now() - call.sentAt >= WAIT_MAX_MS * (1 - DRIFT_FRACTION)) continue;
        throw new LockHeldError(this.#name, reply.owner, reply.retry_after_ms);
      }
      this.#call = undefined;
      this.#expiry ??= new Error("each grant expired before its reply arrived; use a longer TTL");
      const mayRetry = this.#waitMs > 0 || ++expiries < TRY_REQUESTS_MAX;
      if (!mayRetry || now() >= this.#limits.deadline) throw new UnavailableError(this.#expiry);
    }
  }

  #giveUp(): void {
    const cause = this.#expiry ?? this.#call?.failure ?? new Error("no reply arrived within waitMs");
    this.stop(new UnavailableError(cause));
  }

  async #cancel(): Promise<void> {
    const call = this.#call;
    this.#call = undefined;
    if (call?.mayHaveExecuted) await this.#cleanups.cancel(this.#name, this.#owner, this.#requestId);
  }

  /** The server remembers each request's reply, so every new attempt needs a new ID. */
  #newRequest(): Call {
    this.#requestId++;
    this.#call = new Call(this.#interrupt, (reply) => isWellFormed(reply, this.#needsSlot));
    return this.#call;
  }

  #command(waitMs: number): Command {
    const command = ["LOCK.ACQUIRE", this.#name, this.#owner, "TTL", this.#ttlMs];
    if (waitMs) command.push("WAIT", waitMs);
    return [...command, "REQUEST", this.#requestId, ...this.#arguments];
  }

  async #wait(call: Call): Promise<Reply | "queue full"> {
    const command = () =>
      this.#command(Math.min(Math.max(Math.ceil(this.#deadline - now()), 1), WAIT_MAX_MS));
    try {
      return (await this.#waits.send(call, command, this.#deadline)) as Reply;
    } catch (error) {
      if (hasCode(error, "QUEUEFULL")) return "queue full";
      throw error;
    }
  }

  /** Return the grant with a recent start of its TTL, or undefined if it has already ended. */
  async #confirm(token: number, slot: number | undefined, sentAt: number): Promise<Grant | undefined> {
    const grant = {
      name: this.#name,
      owner: this.#owner,
      ttlMs: this.#ttlMs,
      maxHoldMs: this.#maxHoldMs,
      token,
      slot,
      sentAt,
    };
    if (now() - sentAt <= this.#ttlMs * CONFIRM_AFTER_FRACTION) return grant;
    const call = renewalCall(grant, this.#interrupt);
    try {
      await this.#nodes.send(renewal(grant), call, { ...this.#limits, ...renewalLimits(this.#ttlMs) });
    } catch (error) {
      if (isLockGone(error)) return undefined;
      throw error;
    }
    if (now() < localDeadline(call.sentAt, this.#ttlMs)) return { ...grant, sentAt: call.sentAt };
    await this.#cancel(); // the server may still have the lock
    return undefined;
  }
}

/** Whether a reply has a known status and, if it is a grant, all that the caller relies on. */
function isWellFormed(reply: unknown, needsSlot: boolean): boolean {
  const status = field(reply, "status");
  if (status !== "granted") return status === "held" || status === "timeout" || status === "lost";
  return isAtLeast(field(reply, "version"), 1) && (!needsSlot || isAtLeast(field(reply, "slot"), 0));
}

function isAtLeast(value: unknown, min: number): boolean {
  return Number.isSafeInteger(value) && (value as number) >= min;
}

/** The clock is included because copies of a process, restored from one snapshot, draw the same UUIDs. */
function newOwner(): string {
  return `${randomUUID()}-${process.hrtime.bigint().toString(16)}`;
}

/** Return the delay that the server advises after `polls` earlier delays. */
function advisedDelayMs(advice: Rejection, polls: number): number {
  const backoffMs = advice.backoff_initial_ms * advice.backoff_multiplier ** (polls - 1);
  const delayMs = polls ? Math.min(backoffMs, advice.backoff_max_ms) : advice.retry_after_ms;
  return delayMs * (1 + advice.backoff_jitter * (2 * Math.random() - 1));
}
