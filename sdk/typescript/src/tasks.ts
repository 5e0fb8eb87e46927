/** Counts the lookups and credentials callbacks in progress, which cannot be canceled. */

import { now } from "./time.js";

/** A task that is this old may never end. */
const AGE_MAX_MS = 60_000;

export class Tasks {
  #count = 0;
  #lastStartedAt = -Infinity;

  get areRunning(): boolean {
    return this.#count > 0 && now() - this.#lastStartedAt < AGE_MAX_MS;
  }

  /** Return the function that ends the task. */
  start(): () => void {
    this.#count++;
    this.#lastStartedAt = now();
    return () => this.#count--;
  }
}
