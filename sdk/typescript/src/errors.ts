/** The errors that the client throws, and what a server's error implies about its command. */

/** The base class of this package's errors. */
export class ResplockError extends Error {}

/** The lock did not become available within `waitMs`. */
export class LockHeldError extends ResplockError {
  override readonly name = "LockHeldError";

  constructor(
    readonly lockName: string,
    /** The owner of the holder, or of the first waiter. Null in a lock-delay or minimum hold time. */
    readonly holder: string | null,
    /** The server's estimate of when another attempt could succeed. */
    readonly retryAfterMs: number,
  ) {
    const state = holder === null ? "in its lock-delay or minimum hold time" : `held by ${holder}`;
    super(`the lock "${lockName}" is ${state}`);
  }
}

/** The lock ended before it was released, so another client may hold it. `cause` is the reason. */
export class LockLostError extends ResplockError {
  override readonly name = "LockLostError";
  declare readonly cause: Error;
  /** The error that the work of `withLock` threw, if it was not this one. */
  declare suppressed?: unknown;

  constructor(
    readonly lockName: string,
    cause: Error,
  ) {
    super(`lost the lock "${lockName}": ${cause.message}`, { cause });
  }
}

/** No node gave a usable reply in time. `cause` is the last failure. */
export class UnavailableError extends ResplockError {
  override readonly name = "UnavailableError";
  declare readonly cause: Error;

  constructor(cause: Error) {
    super(`resplock is unavailable: ${messageOf(cause)}`, { cause });
  }
}

/** The server rejected a command. */
export class ServerError extends ResplockError {
  override readonly name = "ServerError";
  /** The first word of the message, such as `WRONGPASS`, `NOPERM` or `OOM`. */
  readonly code = this.message.replace(/ .*/s, "");
}

/** `close` has been called on the client. */
export class ClientClosedError extends ResplockError {
  override readonly name = "ClientClosedError";

  constructor() {
    super("the resplock client is closed");
  }
}

/** A host with several addresses fails with an AggregateError, which has no message of its own. */
export function messageOf(error: Error): string {
  return error.message || ((error as AggregateError).errors?.[0]?.message ?? error.name);
}

const NODE_CODES = ["CLUSTERDOWN", "LOADING", "BUSY", "NOQUORUM", "TRYAGAIN", "MOVED", "INDOUBT"];

export function hasCode(error: unknown, ...codes: string[]): error is ServerError {
  return error instanceof ServerError && codes.includes(error.code);
}

/** Whether a command failed because of its node or connection, so that a retry may succeed. */
export function isNodeFailure(error: Error): boolean {
  if (!(error instanceof ServerError)) return true;
  return NODE_CODES.includes(error.code) || isConnectionLimit(error);
}

/** Whether a handshake failed because the node or the user has too many connections. */
export function isConnectionLimit(error: Error): boolean {
  return /^(BUSY|ERR max number of clients)/.test(error.message);
}

/** Whether a renewal or release was rejected because the owner no longer holds the lock. */
export function isLockGone(error: unknown): error is ServerError {
  return hasCode(error, "NOTHELD", "NOTOWNER", "STALE", "WRONGTYPE");
}
