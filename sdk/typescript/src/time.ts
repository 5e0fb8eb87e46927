/** The clock, and waits that can be interrupted. */

import { performance } from "node:perf_hooks";
import * as timers from "node:timers";

/** The real timers. An application's tests may fake the global ones, but the server's clock keeps running. */
export const { setTimeout, clearTimeout, setInterval, clearInterval, setImmediate } = timers;

/** Return the monotonic time in milliseconds. */
export const now = (): number => performance.now();

/**
 * Cancels one task, which waits for one thing at a time. An AbortController would do, but is too
 * expensive to create for every lock.
 */
export class Interrupt {
  #isTriggered = false;
  #reason: unknown;
  #reject: ((reason: unknown) => void) | undefined;

  trigger(reason: unknown): void {
    if (this.#isTriggered) return;
    this.#isTriggered = true;
    this.#reason = reason;
    this.#reject?.(reason);
  }

  throwIfTriggered(): void {
    if (this.#isTriggered) throw this.#reason;
  }

  /** Settle like `promise`, unless the interrupt comes first. */
  race<T>(promise: Promise<T>): Promise<T> {
    return new Promise((resolve, reject) => {
      promise.then(resolve, reject);
      this.#reject = reject;
      this.throwIfTriggered();
    });
  }

  async sleep(delayMs: number, { keepsAlive = true } = {}): Promise<void> {
    let timer: NodeJS.Timeout | undefined;
    const elapsed = new Promise((resolve) => {
      timer = setTimeout(resolve, delayMs);
    });
    if (!keepsAlive) timer?.unref();
    await this.race(elapsed).finally(() => clearTimeout(timer));
  }
}
