/** Report failures that the client handles by itself. */

import { isConnectionLimit, messageOf, ServerError } from "./errors.js";
import { now } from "./time.js";

const INTERVAL_MS = 10_000;

/** `console`, pino and winston all fit. */
export interface Logger {
  warn(message: string): unknown;
}

/** Logs one kind of failure, at most once per interval. */
export class Warning {
  #loggedAt = -Infinity;
  #suppressed = 0;

  constructor(readonly logger: Logger | undefined) {}

  log(what: string, failure: Error): void {
    if (!this.logger) return;
    if (now() - this.#loggedAt < INTERVAL_MS) {
      this.#suppressed++;
      return;
    }
    const more = this.#suppressed ? ` (${this.#suppressed} similar messages were suppressed)` : "";
    this.#loggedAt = now();
    this.#suppressed = 0;
    // Deferred, so that a logger that throws, rejects or uses the client cannot disturb the caller.
    Promise.resolve()
      .then(() => this.logger?.warn(`resplock: ${what}: ${redact(failure)}${more}`))
      .catch(() => {});
  }
}

/** A server can quote a command that it rejects, including its password. */
function redact(failure: Error): string {
  return failure instanceof ServerError && !isConnectionLimit(failure) ? failure.code : messageOf(failure);
}
