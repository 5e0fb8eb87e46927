/** A client for resplock: distributed locks with fencing tokens, renewal and loss detection. */

/// <reference types="node" preserve="true" />
/// <reference lib="esnext.disposable" preserve="true" />

export { Client } from "./client.js";
export {
  ClientClosedError,
  LockHeldError,
  LockLostError,
  ResplockError,
  ServerError,
  UnavailableError,
} from "./errors.js";
export type { Lock } from "./lock.js";
export type { Logger } from "./log.js";
export type { ClientOptions, Credentials, LockOptions } from "./options.js";
