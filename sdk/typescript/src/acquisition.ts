/**
 * Acquire a lock despite lost replies, failovers and long waits.
 *
 * The first request does not wait, so it can use the shared connection. A request ID makes each
 * request idempotent, and keeps its queue position when it is resent to another node.
 *
 * Invariants:
 * - A request that ends without a lock gives up its queue position and any grant.
 * - An owner is granted at most one lock, so a late command cannot affect a later one, even after the
 *   server has forgotten the request.
 */

import { randomUUID } from "node:crypto";
import type { Cancellations } from "./cancellations.js";
import { REPLY_TIMEOUT_MS } from "./connection.js";
import { hasCode, isLockGone, LockHeldError, UnavailableError } from "./errors.js";
import { type Grant, renewal } from "./lock.js";
import { Call, type Limits, type Nodes } from "./nodes.js";
import { acquireArguments, checkDuration, type LockOptions } from "./options.js";
import type { Command } from "./resp.js";
import { Interrupt, now } from "./time.js";

/** The server's limit on WAIT. */
const WAIT_MAX_MS = 600_000;
/** After this long without a reply, a wait moves to another node, in case this one is hung. */
const SLICE_MS = 15_000;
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
  readonly #name: string;
  /** Unique to one attempt, so two tasks exclude each other, and a counter can number requests. */
  #owner = "";
  readonly #ttlMs: number;
  readonly #arguments: Command;
  readonly #deadline: number;
  readonly #limits: Limits;
  readonly #interrupt = new Interrupt();
  #requestId = 0;
  /** The current request, while the server may have a waiter or a grant for it. */
  #call: Call | undefined;

  constructor(nodes: Nodes, name: string, options: LockOptions) {
    if (typeof name !== "string") throw new TypeError(`a lock name must be a string, but is ${name}`);
    const waitMs = checkDuration("waitMs", options.waitMs ?? Infinity, 0);
    this.#nodes = nodes;
    this.#name = name;
    this.#ttlMs = Math.ceil(checkDuration("ttlMs", options.ttlMs ?? 30_000, 100));
    this.#arguments = acquireArguments(options);
    this.#deadline = now() + waitMs;
    // An attempt that does not wait is still retried, for as long as the retry timeout allows.
    this.#limits = waitMs ? { deadline: this.#deadline } : {};
  }

  /** Make `run` throw `reason`. */
  stop(reason: unknown): void {
    this.#interrupt.trigger(reason);
  }

  async run(cancellations: Cancellations): Promise<Grant> {
    try {
      const grant = await this.#acquire(cancellations);
      this.#interrupt.throwIfTriggered();
      return grant;
    } catch (error) {
      if (this.#call?.mayHaveExecuted) await cancellations.cancel(this.#name, this.#owner, this.#requestId);
      throw error;
    }
  }

  async #acquire(cancellations: Cancellations): Promise<Grant> {
    const lossDeadline = Math.max(this.#deadline, now() + this.#nodes.retryTimeoutMs);
    for (let polls = 0; ; ) {
      this.#owner = newOwner();
      let call = this.#newRequest();
      let reply = (await this.#nodes.send(this.#command(0), call, this.#limits)) as Reply;
      if (reply.status === "held" && now() < this.#deadline) {
        call = this.#newRequest();
        const outcome = await this.#wait(call);
        if (outcome === "queue full") {
          // The server does not remember this error, so a delayed copy could still join the queue.
          if (call.mayHaveExecuted) await cancellations.cancel(this.#name, this.#owner, this.#requestId);
          const delayMs = Math.min(advisedDelayMs(reply, polls++), this.#deadline - now());
          await this.#interrupt.sleep(Math.max(delayMs, 0));
          continue;
        }
        reply = outcome;
      }
      if (reply.status === "granted") {
        const grant = await this.#confirm(reply.version, reply.slot, call.firstSentAt);
        if (grant) return grant;
      } else if (reply.status !== "lost") {
        this.#call = undefined;
        // A timeout before the deadline means CLIENT UNBLOCK, unless the longest WAIT has elapsed.
        if (now() < this.#deadline && now() - call.lastSentAt >= WAIT_MAX_MS) continue;
        throw new LockHeldError(this.#name, reply.owner, reply.retry_after_ms);
      }
      if (now() >= lossDeadline) {
        throw new UnavailableError(new Error("each grant ended before its reply arrived"));
      }
    }
  }

  /** The server remembers each request's reply, so every new attempt needs a new ID. */
  #newRequest(): Call {
    this.#requestId++;
    this.#call = new Call(this.#interrupt);
    return this.#call;
  }

  #command(waitMs: number): Command {
    const command = ["LOCK.ACQUIRE", this.#name, this.#owner, "TTL", this.#ttlMs];
    if (waitMs) command.push("WAIT", waitMs);
    return [...command, "REQUEST", this.#requestId, ...this.#arguments];
  }

  async #wait(call: Call): Promise<Reply | "queue full"> {
    const prepare = (): [Command, number] => {
      // WAIT covers all the remaining time, because the queue position outlives the slice.
      const waitMs = Math.min(Math.max(Math.ceil(this.#deadline - now()), 1), WAIT_MAX_MS);
      return [this.#command(waitMs), Math.min(waitMs + REPLY_TIMEOUT_MS, SLICE_MS)];
    };
    try {
      return (await this.#nodes.sendBlocking(prepare, call, this.#deadline)) as Reply;
    } catch (error) {
      if (hasCode(error, "QUEUEFULL")) return "queue full";
      throw error;
    }
  }

  /** Return the grant with a recent start of its TTL, or undefined if it has already ended. */
  async #confirm(token: number, slot: number | undefined, sentAt: number): Promise<Grant | undefined> {
    const grant = { name: this.#name, owner: this.#owner, ttlMs: this.#ttlMs, token, slot, sentAt };
    if (now() - sentAt <= this.#ttlMs * CONFIRM_AFTER_FRACTION) return grant;
    const call = new Call(this.#interrupt);
    try {
      await this.#nodes.send(renewal(grant), call, this.#limits);
      return { ...grant, sentAt: call.lastSentAt };
    } catch (error) {
      if (isLockGone(error)) return undefined;
      throw error;
    }
  }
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
