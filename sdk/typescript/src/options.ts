/** The options of clients and locks, and their validation. */

import { hostname } from "node:os";
import { basename } from "node:path";
import type { ConnectionOptions } from "node:tls";
import type { Logger } from "./log.js";
import type { Command } from "./resp.js";

export interface Credentials {
  /** Default: `default`. */
  username?: string | undefined;
  password: string;
}

export interface ClientOptions {
  /** Options for `rediss://` URLs, such as `ca`, `cert` and `key`. */
  tls?: ConnectionOptions | undefined;
  /** The name in `CLIENT LIST` and the lock history. Default: `PROGRAM@HOST`. */
  name?: string | undefined;
  /** How long to retry while no node is available. Default: 10,000. */
  retryTimeoutMs?: number | undefined;
  /** Returns the login for each new connection, in place of the URL's. After an error, the client retries. */
  credentials?: (() => Credentials | PromiseLike<Credentials>) | undefined;
  /** Gets warnings about failovers and failed renewals, at most one of each per 10 seconds. */
  logger?: Logger | undefined;
  /**
   * Move commands to the cluster's leader, which saves a round trip for each. The client chooses only among
   * its URLs, and stays on its node if the leader is clearly farther away. Default: false.
   */
  preferLeader?: boolean | undefined;
}

export type Callbacks = Pick<ClientOptions, "credentials" | "logger">;

export interface LockOptions {
  /** How long the lock outlives this process if it crashes. Default: 30,000. */
  ttlMs?: number | undefined;
  /** How long to wait in the queue before throwing `LockHeldError`. Default: no limit, or 0 with `atLeastMs`. */
  waitMs?: number | undefined;
  /** Cancels the attempt. In `withLock`, it also aborts `lock.signal`. */
  signal?: AbortSignal | undefined;
  /** Share the lock with other readers. */
  shared?: boolean | undefined;
  /** Take one permit of a semaphore that has this many. */
  limit?: number | undefined;
  /** With `limit`, also get a unique `lock.slot` from 0 to `limit - 1`. */
  slot?: boolean | undefined;
  /** From -1,000 to 1,000. Waiters with a higher priority are served first. Default: 0. */
  priority?: number | undefined;
  /** The lock-delay: how long the lock stays unavailable if it ends without a release. */
  delayMs?: number | undefined;
  /** The minimum hold time: the lock is not granted again this soon, even if it is released. */
  atLeastMs?: number | undefined;
  /**
   * The maximum hold time. This long after the grant, the lock is reported as lost and is no longer renewed, so
   * it expires within one TTL. Default: no limit.
   */
  maxHoldMs?: number | undefined;
  /** Stored with the lock, and shown by `LOCK.GET`. */
  metadata?: Readonly<Record<string, string>> | undefined;
}

const CLIENT_OPTIONS = {
  tls: true,
  name: true,
  retryTimeoutMs: true,
  credentials: true,
  logger: true,
  preferLeader: true,
} as const;
const LOCK_OPTIONS = {
  ttlMs: true,
  waitMs: true,
  signal: true,
  shared: true,
  limit: true,
  slot: true,
  priority: true,
  delayMs: true,
  atLeastMs: true,
  maxHoldMs: true,
  metadata: true,
} as const;

/** A node's address, and what the handshake with it needs. */
export interface Endpoint {
  /** The host and port, as in a URL. */
  address: string;
  /** The only address of the host that a probe for the leader may connect to. */
  ip?: string;
  tls: ConnectionOptions | undefined;
  credentials: [user: string, password: string] | undefined;
  /** The URL is `redis://WORD@HOST`, which redis-cli reads as a password, and this client as a user. */
  lacksColon?: true;
  database: number;
  clientName: string;
}

/** A second URL, or a comma among the hosts. It only explains an error, because a password may look the same. */
const LIST = /[,\s]rediss?:\/\/|,[^@]*$/i;

export function parseEndpoint(text: string, { tls, name = defaultName() }: ClientOptions): Endpoint {
  const url = URL.canParse(text) ? new URL(text) : undefined;
  const path = url ? url.pathname + url.search + url.hash : "";
  if (!url?.host || !/^rediss?:$/.test(url.protocol) || !/^\/?\d*$/.test(path)) {
    // The messages omit the URL, which may contain a password.
    if (LIST.test(text)) {
      throw new TypeError("a URL seems to be a list of several; pass an array, with one URL for each node");
    }
    throw new TypeError(
      "a URL must have the form redis[s]://[[USER]:PASSWORD@]HOST[:PORT][/DB], with the user and password percent-encoded",
    );
  }
  const usesTls = url.protocol === "rediss:";
  if (tls && !usesTls) throw new TypeError("the tls option requires rediss:// URLs");
  const user = decode("user", url.username);
  const password = decode("password", url.password);
  return {
    address: `${url.hostname}:${url.port || 6379}`, // as in every other client of redis:// URLs
    tls: usesTls ? { ...tls } : undefined,
    credentials: user || password ? [user || "default", password] : undefined,
    ...(user && !/\/\/[^/]*:[^/]*@/.test(text) ? { lacksColon: true } : {}),
    database: Number(path.slice(1)),
    clientName: name.replace(/[^!-~]/g, "_"), // the server accepts only these characters
  };
}

function decode(part: string, text: string): string {
  try {
    return decodeURIComponent(text);
  } catch {
    throw new URIError(`the ${part} in a URL has invalid percent-encoding; write % as %25`);
  }
}

function defaultName(): string {
  return `${basename(process.argv[1] ?? process.argv0)}@${hostname()}`;
}

export function checkClientOptions(options: ClientOptions): void {
  checkOptions(options, CLIENT_OPTIONS);
  if (options.credentials && typeof options.credentials !== "function") {
    throw new TypeError('the option "credentials" must be a function that returns the login');
  }
  if (options.logger && typeof options.logger.warn !== "function") {
    throw new TypeError('the option "logger" must be an object with a warn method');
  }
}

export const checkLockOptions = (options: LockOptions): void => checkOptions(options, LOCK_OPTIONS);

/** Throw unless `options` is an object without unknown keys. The compiler checks that only for a literal. */
export function checkOptions<T extends object>(options: T, known: Record<keyof T, true>): void {
  if (typeof options !== "object" || options === null) {
    throw new TypeError(`the options must be an object, but their type is ${typeof options}`);
  }
  for (const name of Object.keys(options)) {
    if (Object.hasOwn(known, name)) continue;
    throw new TypeError(`unknown option "${name}"; the options are ${Object.keys(known).join(", ")}`);
  }
}

export function checkDuration(option: string, value: number, min: number): number {
  if (typeof value === "number" && value >= min) return value;
  const actual = typeof value === "number" ? value : `the ${typeof value} "${String(value)}"`;
  throw new RangeError(`${option} must be a number of at least ${min}, but is ${actual}`);
}

/** Return the options of LOCK.ACQUIRE that only the server interprets. It checks their ranges. */
export function acquireArguments(options: LockOptions): Command {
  const { shared, limit, slot, priority, delayMs, atLeastMs, metadata } = options;
  const words: Command = [];
  if (shared) words.push("SHARED");
  if (limit !== undefined) words.push("LIMIT", limit);
  if (slot && limit === undefined) throw new TypeError("the slot option requires limit");
  if (slot) words.push("SLOT");
  if (priority !== undefined) words.push("PRIORITY", priority);
  if (delayMs !== undefined) words.push("DELAY", Math.ceil(delayMs));
  if (atLeastMs !== undefined) words.push("ATLEAST", Math.ceil(atLeastMs));
  if (metadata) words.push("META", Object.keys(metadata).length, ...Object.entries(metadata).flat());
  // A value that cannot be converted must fail this call, and not the connection that other locks share.
  return words.map((word) => `${word}`);
}
