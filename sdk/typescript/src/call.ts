/** One idempotent command, of which copies may be outstanding on several connections, and its retries. */

import type { Channel, Request } from "./connection.js";
import { hasCode, isNodeFailure, ServerError } from "./errors.js";
import type { Command } from "./resp.js";
import { clearTimeout, Interrupt, now, setImmediate, setTimeout } from "./time.js";

const BACKOFF_INITIAL_MS = 20;
const BACKOFF_MAX_MS = 1_000;

/** How one copy ended: with a usable reply, or with a failure after which a retry may succeed. */
export type Outcome = { failure?: undefined; reply: unknown } | { failure: Error; channel: Channel };

export class Call {
  firstSentAt = Infinity;
  /** When the copy was sent that ended last. */
  sentAt = Infinity;
  /** The last reason for a retry. */
  failure: Error | undefined;
  /** Whether a finite wait for a reply keeps the process alive. */
  keepsAlive = true;
  /** The copies that were sent and not rejected. */
  #executions = 0;
  readonly #outstanding = new Map<Channel, Request>();
  readonly #ended: { channel: Channel; outcome: Outcome; sentAt: number }[] = [];
  #wake: (() => void) | undefined;

  /** A reply that fails `isWellFormed` counts as a broken connection: the command may have been executed. */
  constructor(
    readonly interrupt = new Interrupt(),
    readonly isWellFormed?: (reply: unknown) => boolean,
  ) {}

  /** Whether a copy may have taken effect, or still may. An error reply to another does not change that. */
  get mayHaveExecuted(): boolean {
    return this.#executions > 0;
  }

  /** The shortest silence among the connections that still owe a reply. */
  get silenceMs(): number {
    if (this.#ended.length > 0) return 0;
    return Math.min(...Array.from(this.#outstanding.keys(), (channel) => channel.silenceMs));
  }

  /** Send a copy, unless this channel already has one. `command` is called at the time of the send. */
  send(channel: Channel, command: () => Command, isUrgent = false): void {
    this.interrupt.throwIfTriggered();
    if (this.#outstanding.has(channel)) return;
    let sentAt = Infinity;
    const end = (outcome: Outcome) => {
      this.#ended.push({ channel, outcome, sentAt });
      this.#wake?.();
    };
    const request: Request = {
      isUrgent,
      onSend: (time) => {
        sentAt = time;
        this.firstSentAt = Math.min(this.firstSentAt, sentAt);
        this.#executions++;
        return command();
      },
      onReply: (reply) => {
        if (reply instanceof ServerError) {
          if (reply.code !== "INDOUBT") this.#executions--;
          end({ failure: reply, channel });
        } else if (this.isWellFormed?.(reply) === false) {
          const failure = new Error(`malformed reply ${`${JSON.stringify(reply)}`.slice(0, 100)}`);
          end({ failure, channel });
          channel.close(failure);
        } else {
          end({ reply });
        }
      },
      // `instanceof Error` cannot tell a failure from a reply: under Jest, a socket's errors are not instances.
      onFailure: (failure) => end({ failure, channel }),
    };
    this.#outstanding.set(channel, request);
    channel.submit(request);
  }

  /**
   * Return how the next copy ends, or undefined after `timeoutMs`. Throws the interrupt's reason, or an
   * error that a retry would not fix.
   */
  async next(timeoutMs: number): Promise<Outcome | undefined> {
    if (this.#ended.length === 0) {
      let timer: NodeJS.Timeout | undefined;
      const woken = this.interrupt.promise<void>((resolve) => {
        this.#wake = resolve;
        // If the event loop was blocked, the reply may be in the socket. Immediates run after it is read.
        if (timeoutMs < Infinity) timer = setTimeout(() => setImmediate(resolve), Math.ceil(timeoutMs));
        if (!this.keepsAlive) timer?.unref();
      });
      try {
        await woken;
      } finally {
        clearTimeout(timer);
      }
    }
    this.interrupt.throwIfTriggered();
    const ended = this.#ended.shift();
    if (!ended) return undefined;
    const { channel, outcome, sentAt } = ended;
    this.#outstanding.delete(channel);
    this.sentAt = sentAt;
    if (outcome.failure && !isNodeFailure(outcome.failure)) throw outcome.failure;
    this.failure = outcome.failure ?? this.failure;
    return outcome;
  }

  /** Withdraw the copies that have not been sent yet. A reply to another can still be used later. */
  withdraw(): void {
    for (const [channel, request] of this.#outstanding) {
      channel.withdraw(request);
      this.#outstanding.delete(channel); // `clear` is slow even on an empty map
    }
  }
}

export interface RetryPolicy {
  /** Each node is tried once, even if that takes longer than the limits below. */
  nodeCount: number;
  /** How long to retry after the first failure. */
  retryTimeoutMs: number;
  /** When retries stop at the latest. */
  deadline?: number;
  backoffMaxMs?: number;
}

/** Exponential backoff with jitter, from the first failure of a call. */
export class Backoff {
  readonly #policy: RetryPolicy;
  readonly #deadline: number;
  #failures = 0;

  constructor(policy: RetryPolicy) {
    this.#policy = policy;
    this.#deadline = Math.min(policy.deadline ?? Infinity, now() + policy.retryTimeoutMs);
  }

  /** Return the delay before the next attempt, or undefined if time is up. */
  nextMs(failure: Error): number | undefined {
    const delayMs = backoffMs(this.#failures++, this.#policy.backoffMaxMs);
    const attemptsMin = this.#policy.nodeCount + (hasCode(failure, "MOVED") ? 1 : 0);
    return this.#failures < attemptsMin || now() + delayMs < this.#deadline ? delayMs : undefined;
  }
}

export function backoffMs(earlierFailures: number, maxMs = BACKOFF_MAX_MS): number {
  return Math.min(BACKOFF_INITIAL_MS * 2 ** earlierFailures, maxMs, BACKOFF_MAX_MS) * (1 - Math.random() / 2);
}
