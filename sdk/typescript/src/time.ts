/** The clock, and waits that can be interrupted. */

import { uptime } from "node:os";
import { performance } from "node:perf_hooks";
import * as timers from "node:timers";

/** The real timers. An application's tests may fake the global ones, but the server's clock keeps running. */
export const { setTimeout, clearTimeout, setInterval, clearInterval, setImmediate } = timers;

/** Exceeds the resolution of the uptime, so that a step of the wall clock never looks like a suspend. */
const MIN_SUSPEND_MS = 1_000;

let suspendedMs = 0;
// How far each clock was ahead of the monotonic one at the last check.
let wallLeadMs = Infinity;
let uptimeLeadMs = Number.NaN;

/**
 * Return the monotonic time in milliseconds, including suspends of the machine, during which the server's clock
 * keeps running. A suspend also moves the wall clock, which is cheap to read. Only the uptime tells it from a step.
 */
export function now(): number {
  const monotonic = performance.now();
  const leadMs = Date.now() - monotonic;
  if (Math.abs(leadMs - wallLeadMs) > MIN_SUSPEND_MS) {
    const uptimeMs = readUptimeMs();
    // With a monotonic reading on each side, a pause of this process cannot widen the gap.
    const gapMs = uptimeMs - performance.now() - uptimeLeadMs;
    if (gapMs > MIN_SUSPEND_MS) suspendedMs += gapMs;
    [wallLeadMs, uptimeLeadMs] = [leadMs, uptimeMs - monotonic];
  }
  return monotonic + suspendedMs;
}

function readUptimeMs(): number {
  try {
    return uptime() * 1_000;
  } catch {
    return Number.NaN; // a sandbox may deny it
  }
}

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

  /** Like `new Promise(executor)`, but the interrupt rejects the promise. */
  promise<T>(executor: (resolve: (value: T) => void, reject: (reason: unknown) => void) => void): Promise<T> {
    return new Promise((resolve, reject) => {
      executor(resolve, reject);
      this.#reject = reject;
      this.throwIfTriggered();
    });
  }

  /** Settle like `promise`, unless the interrupt comes first. */
  race<T>(promise: Promise<T>): Promise<T> {
    return this.promise((resolve, reject) => promise.then(resolve, reject));
  }

  async sleep(delayMs: number, { keepsAlive = true } = {}): Promise<void> {
    const { promise: elapsed, resolve } = Promise.withResolvers<void>();
    const timer = setTimeout(resolve, delayMs);
    if (!keepsAlive) timer.unref();
    await this.race(elapsed).finally(() => clearTimeout(timer));
  }
}
