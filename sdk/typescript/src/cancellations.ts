/**
 * Cancel abandoned requests, which the server may have queued, may have granted, or may receive later.
 *
 * If no node replies, the cancellation is retried in the background: a frozen node may execute the
 * request when it resumes, and no client would release that lock.
 */

import { Call } from "./call.js";
import { ServerError, UnavailableError } from "./errors.js";
import type { Nodes } from "./nodes.js";
import type { Command } from "./resp.js";
import { clearTimeout, Interrupt, now, setTimeout } from "./time.js";

const TIMEOUT_MS = 1_000;
/** How long the caller that abandons a request is delayed. */
const FOREGROUND_MS = 1_000;
/** How long a cancellation is retried before it joins those in the background. */
const FIRST_ATTEMPT_MS = 2_000;
/** After this long, the server no longer remembers a granted request. */
const BACKGROUND_MS = 600_000;
const RETRY_DELAY_MS = 1_000;
/** Further locks are left to expire. */
const PENDING_MAX = 10_000;

interface Request {
  name: string;
  owner: string;
  id: number;
  abandonedAt: number;
}

export class Cancellations {
  readonly #nodes: Nodes;
  readonly #pending: Request[] = [];
  readonly #firstAttempts = new Set<Promise<void>>();
  readonly #onFailure: () => void;

  /** `onFailure` is called when a waiter may remain in its queue, because it cannot be canceled. */
  constructor(nodes: Nodes, onFailure: () => void) {
    this.#nodes = nodes;
    this.#onFailure = onFailure;
  }

  /** Never throws. */
  cancel(name: string, owner: string, id: number): Promise<void> {
    const request = { name, owner, id, abandonedAt: now() };
    return new Promise((resolve) => {
      const timer = setTimeout(resolve, FOREGROUND_MS);
      const attempt = this.#try(request, now() + FIRST_ATTEMPT_MS).then((isDone) => {
        if (!isDone) this.#postpone(request);
        this.#firstAttempts.delete(attempt);
        clearTimeout(timer);
        resolve();
      });
      this.#firstAttempts.add(attempt);
    });
  }

  /** Wait until each cancellation has been tried. */
  async flush(): Promise<void> {
    await Promise.all(this.#firstAttempts);
  }

  #postpone(request: Request): void {
    if (this.#pending.length >= PENDING_MAX) this.#onFailure();
    else if (this.#pending.push(request) === 1) void this.#retry();
  }

  /** Send one cancellation at a time, so that an outage does not cause a storm of connections. */
  async #retry(): Promise<void> {
    for (let request = this.#pending[0]; request; request = this.#pending[0]) {
      const isTooOld = now() - request.abandonedAt > BACKGROUND_MS;
      if (isTooOld || (await this.#try(request, 0))) this.#pending.shift();
      else await new Interrupt().sleep(RETRY_DELAY_MS, { keepsAlive: false });
    }
  }

  /** Return false if the cancellation must be retried. */
  async #try({ name, owner, id }: Request, deadline: number): Promise<boolean> {
    const send = (...command: Command) =>
      this.#nodes.send(command, new Call(), { patienceMs: TIMEOUT_MS, timeoutMs: TIMEOUT_MS, deadline }).then(
        () => true,
        (error) => (error instanceof ServerError ? false : Promise.reject(error)),
      );
    try {
      if (!(await send("LOCK.CANCEL", name, owner, "REQUEST", id))) {
        // Servers before 0.6.0 reject REQUEST. The owner is never reused, so this is safe to repeat.
        if (!(await send("LOCK.CANCEL", name, owner))) this.#onFailure();
        await send("LOCK.RELEASE", name, owner);
      }
      return true;
    } catch (error) {
      return !(error instanceof UnavailableError);
    }
  }
}
