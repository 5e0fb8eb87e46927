/** Counts the lookups and credentials callbacks in progress, which cannot be canceled. */

import { now } from "./time.js";

/** A task that is this old may never end. */
const AGE_MAX_MS = 60_000;

export class Tasks {
  readonly #running = new Set<symbol>();
  #lastStartedAt = -Infinity;

  get areRunning(): boolean {
    return this.#running.size > 0 && now() - this.#lastStartedAt < AGE_MAX_MS;
  }

  /** Return the function that ends the task. */
  start(): () => void {
    const task = Symbol();
    this.#running.add(task);
    this.#lastStartedAt = now();
    return () => this.#running.delete(task);
  }

  /** Stop counting the current tasks, so that a hung one cannot delay the retries of a later outage. */
  forget(): void {
    if (this.#running.size > 0) this.#running.clear();
  }
}
