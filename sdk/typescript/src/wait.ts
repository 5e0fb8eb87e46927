/** A request that waits in a lock's queue, and when it is retried. */

import { Backoff, type Call } from "./call.js";
import { REPLY_TIMEOUT_MS } from "./connection.js";
import { isNodeFailure, UnavailableError } from "./errors.js";
import type { Nodes } from "./nodes.js";
import type { Command } from "./resp.js";
import { now } from "./time.js";

export interface Wait {
  call: Call;
  /** Return the LOCK.ACQUIRE, with the time that now remains. */
  command: () => Command;
  deadline: number;
}

/** A wait is expected to outlast its connections, so the retry timeout restarts after each lasting one. */
export class WaitRetries {
  #backoff: Backoff | undefined;

  constructor(
    readonly nodes: Nodes,
    readonly wait: Wait,
  ) {}

  /** Wait until the next attempt is due, or throw. `sentAt` is Infinity if the request was not sent. */
  async pause(failure: Error, sentAt: number): Promise<void> {
    if (!isNodeFailure(failure)) throw failure;
    const { call, deadline } = this.wait;
    call.failure = failure;
    const hasWaited = now() - sentAt > REPLY_TIMEOUT_MS && sentAt < deadline;
    if (hasWaited) this.#backoff = undefined;
    this.#backoff ??= new Backoff({ ...this.nodes.policy, deadline });
    const delayMs = this.#backoff.nextMs(failure);
    if (hasWaited) return; // it is always retried, and immediately
    if (delayMs === undefined) throw new UnavailableError(failure);
    await call.interrupt.sleep(delayMs);
  }
}
