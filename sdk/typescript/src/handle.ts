/**
 * The lock that `acquire` returns. Renewals refer only to the lock behind it, so the garbage collector can
 * report a leak. A leaked lock is still renewed, because its work may be running.
 */

import type { HeldLock, Lock } from "./lock.js";
import { warnOnce } from "./log.js";

const leaked = new FinalizationRegistry<HeldLock>((lock) => {
  if (!lock.isHeld) return;
  warnOnce(
    `the lock ${JSON.stringify(lock.name)} was garbage collected while it is held, and can no longer be released. Use withLock or await using.`,
  );
});

export class LockHandle implements Lock {
  readonly name: string;
  readonly owner: string;
  readonly token: number;
  readonly slot: number | undefined;
  readonly #lock: HeldLock;

  constructor(lock: HeldLock) {
    this.name = lock.name;
    this.owner = lock.owner;
    this.token = lock.token;
    this.slot = lock.slot;
    this.#lock = lock;
    leaked.register(this, lock, this);
  }

  get signal(): AbortSignal {
    return this.#lock.signal;
  }

  throwIfLost(): void {
    this.#lock.throwIfLost();
  }

  release(): Promise<void> {
    leaked.unregister(this);
    return this.#lock.release();
  }

  [Symbol.asyncDispose](): Promise<void> {
    leaked.unregister(this);
    return this.#lock[Symbol.asyncDispose]();
  }
}
