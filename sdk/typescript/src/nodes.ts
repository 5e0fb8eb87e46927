/**
 * Send idempotent commands that do not wait over one shared connection, and fail over between nodes.
 *
 * A slow node cannot be told from a hung one. After a silence, a command is therefore also sent to the
 * next node, the older connection stays open, and the first usable reply wins.
 */

import { Backoff, type Call, type RetryPolicy } from "./call.js";
import { type Channel, Connection, REPLY_TIMEOUT_MS, SilenceError } from "./connection.js";
import { Dialer } from "./dialer.js";
import { ClientClosedError, hasCode, isConnectionLimit, UnavailableError } from "./errors.js";
import { LeaderSearch } from "./leader-search.js";
import { Warning } from "./log.js";
import type { Callbacks, Endpoint } from "./options.js";
import type { Command } from "./resp.js";
import { now } from "./time.js";

const PATIENCE_MIN_MS = 50;
const SILENCE_MAX_MS = 10_000;
const CONNECTIONS_MAX = 4;
/** Ends the requests that a connection has not sent when another takes its place. It is not a failure. */
const REPLACED = new Error("the connection was replaced");
/** Ends the requests of a silent connection that is closed to make room for another. */
const EVICTED = new Error("the connection was closed to make room for another");

export interface Limits extends Partial<RetryPolicy> {
  /** The silence after which the next node is tried too. */
  patienceMs?: number;
  /** The time within which every node must be tried. It shortens the patience. */
  limitMs?: number;
  /** The silence after which the call fails, once its retries have stopped. */
  timeoutMs?: number;
  /** Whether the command overtakes those that are waiting to be sent. */
  isUrgent?: boolean;
  /** Called with each reason for a retry. */
  onFailure?: (failure: Error) => void;
}

/** A position in the list of nodes. */
export class Route {
  constructor(
    readonly endpoints: readonly Endpoint[],
    readonly index = 0,
    readonly endpoint = endpoints[index] as Endpoint,
  ) {}

  /** Return the route to the leader that `failure` names, or else to the next node. */
  after(failure?: Error): Route {
    const leader = hasCode(failure, "MOVED") && /\S+:\d{1,5}$/.exec(failure.message)?.[0];
    if (leader && Number(leader.split(":").pop()) < 2 ** 16)
      return new Route(this.endpoints, this.index, { ...this.endpoint, address: leader });
    return new Route(this.endpoints, (this.index + 1) % this.endpoints.length);
  }
}

export class Nodes {
  readonly dialer: Dialer;
  readonly failedRenewals: Warning;
  readonly leaderSearch: LeaderSearch | undefined;
  /** The route of the shared connection. */
  route: Route;
  /** Set while the last attempt to connect was rejected because there are too many connections. */
  connectionLimit: Error | undefined;
  onConnectionLimit: (() => void) | undefined;
  /** Whether an optional command may be sent, although the renewals behind it would wait for it. */
  renewalsHaveSlack = () => true;
  #shared: Connection | undefined;
  #lastLatencyMs = 0;
  /** The shared connection, and earlier ones that may still reply, oldest first. */
  readonly #connections = new Set<Connection>();
  #isClosed = false;

  constructor(
    endpoints: readonly Endpoint[],
    readonly retryTimeoutMs: number,
    callbacks: Callbacks,
    prefersLeader = false,
  ) {
    this.route = new Route(endpoints);
    this.dialer = new Dialer(callbacks);
    this.failedRenewals = new Warning(callbacks.logger);
    this.leaderSearch = prefersLeader ? new LeaderSearch(this) : undefined;
  }

  get policy(): RetryPolicy {
    // The URLs take turns, so this many connections reach every address.
    const nodeCount = this.route.endpoints.length * this.dialer.addressCount;
    return { nodeCount, retryTimeoutMs: this.retryTimeoutMs };
  }

  /** The shared connection, even if it has failed. */
  get latest(): Connection | undefined {
    return this.#shared;
  }

  get isConnected(): boolean {
    return Boolean(this.#shared?.isReady && !this.#shared.failure);
  }

  /** Return the shared connection, after replacing it if it has failed. */
  shared(): Connection {
    if (this.#isClosed) throw new ClientClosedError();
    if (!this.#shared) return this.#connect(this.route);
    const { failure } = this.#shared;
    if (!failure) return this.#shared;
    this.#shared.avoid(failure);
    return this.#connect(this.route.after(failure));
  }

  get roundTripMs(): number {
    return this.#shared?.roundTripMs ?? 0;
  }

  /** How long a write can be expected to take. An average would lag behind a sudden slowdown. */
  get latencyMs(): number {
    return Math.max(this.#lastLatencyMs, this.#shared?.silenceMs ?? 0);
  }

  /** Connect to the next node, if `silent` is still the shared connection. */
  failOver(silent: Connection): void {
    if (silent !== this.#shared || silent.failure) return;
    const open = [...this.#connections].filter((each) => !each.isClosed);
    // Impatient calls on a slow link must not close every connection before its handshake ends.
    const hasRoom = open.length < CONNECTIONS_MAX || open.some((each) => each.silenceMs >= REPLY_TIMEOUT_MS);
    if (!hasRoom) return;
    silent.avoid(new SilenceError(silent));
    this.#connect(this.route.after());
  }

  /**
   * Replace the shared connection `origin` with a probe of the URL at `index`, and return whether that was
   * possible. This is not a failover: commands in flight finish on the old connection.
   */
  move(origin: Connection, probe: Connection, index: number): boolean {
    if (origin !== this.#shared || origin.failure || probe.failure) return false;
    if ([...this.#connections].filter((each) => !each.isClosed).length >= CONNECTIONS_MAX) return false;
    const route = new Route(this.route.endpoints, index);
    probe.silenceMaxMs = SILENCE_MAX_MS;
    probe.onProgress = () => this.#prefer(probe, route);
    this.#connections.add(probe);
    this.#prefer(probe, route);
    return true;
  }

  /** Send a command that does not block. Throws ServerError or UnavailableError. */
  async send(command: Command, call: Call, limits: Limits): Promise<unknown> {
    let backoff: Backoff | undefined;
    /** The connections whose silence has counted as a failure. */
    let silent: WeakSet<Channel> | undefined;
    try {
      for (let pauseUntil = 0; ;) {
        const connection = pauseUntil && now() < pauseUntil ? undefined : this.shared();
        if (connection) call.send(connection, () => command, limits.isUrgent);
        const outcome = await call.next(
          connection ? this.#patienceLeftMs(connection, limits) : pauseUntil - now(),
        );
        if (outcome && !outcome.failure) {
          this.#lastLatencyMs = now() - call.sentAt;
          this.dialer.tasks.forget();
          this.leaderSearch?.checkIfDue();
          return outcome.reply;
        }
        let failure: Error;
        if (outcome?.failure === EVICTED) {
          // If this did not count, less patient calls could postpone the timeout forever with their dials.
          if (silent?.has(outcome.channel)) continue;
          failure = call.failure = new SilenceError(outcome.channel as Connection);
        } else if (outcome) {
          failure = outcome.failure;
          if (failure === REPLACED) continue;
          // BUSY is about a limit of the user or about the command, and not about the connection.
          if (!hasCode(failure, "BUSY")) (outcome.channel as Connection).retire(failure);
        } else if (connection && this.#patienceLeftMs(connection, limits) === 0) {
          failure = call.failure = new SilenceError(connection);
          silent ??= new WeakSet();
          silent.add(connection);
          this.failOver(connection);
        } else {
          pauseUntil = 0;
          continue;
        }
        limits.onFailure?.(failure);
        backoff ??= new Backoff({ ...this.policy, ...limits });
        const delayMs = backoff.nextMs(failure);
        if (delayMs === undefined)
          return await lateReply(call, limits.timeoutMs ?? REPLY_TIMEOUT_MS, failure);
        const mustPause = outcome ? outcome.failure !== EVICTED : connection === this.#shared;
        pauseUntil = mustPause ? now() + delayMs : 0;
      }
    } finally {
      call.withdraw();
    }
  }

  /** End the pending TCP connects that no call is waiting for. */
  closeAbandonedConnects(): void {
    for (const each of this.#connections) if (each.dial.socket.connecting && !each.hasUnsent) each.close();
  }

  close(): void {
    this.#isClosed = true;
    this.leaderSearch?.abort();
    for (const connection of this.#connections) connection.close();
  }

  #connect(route: Route): Connection {
    this.leaderSearch?.restart();
    for (const each of this.#connections) if (each.isClosed) this.#connections.delete(each);
    if (this.#connections.size >= CONNECTIONS_MAX) {
      const quietest = this.#connections.values().reduce((a, b) => (b.silenceMs > a.silenceMs ? b : a));
      quietest.close(EVICTED);
      this.#connections.delete(quietest);
    }
    const connection = new Connection(this.dialer, route.endpoint, SILENCE_MAX_MS);
    connection.onProgress = () => this.#prefer(connection, route);
    connection.onFailure = (failure) => {
      if (connection.isReady || !isConnectionLimit(failure)) return;
      this.connectionLimit = failure;
      this.onConnectionLimit?.();
    };
    this.#connections.add(connection);
    this.route = route;
    this.#shared = connection;
    return connection;
  }

  /** Share the connection that has just made progress, and retire the others. */
  #prefer(connection: Connection, route: Route): void {
    this.route = route;
    this.#shared = connection;
    this.connectionLimit = undefined;
    for (const other of this.#connections) {
      if (other !== connection) other.retire(REPLACED);
      if (other.isClosed) this.#connections.delete(other);
    }
  }

  #patienceLeftMs(connection: Connection, { patienceMs = Infinity, limitMs = Infinity }: Limits): number {
    const shareMs = limitMs === Infinity ? limitMs : limitMs / (this.policy.nodeCount + 1);
    const minMs = Math.max(PATIENCE_MIN_MS, 2 * (connection.roundTripMs ?? 0));
    return Math.max(
      Math.max(Math.min(patienceMs, shareMs, REPLY_TIMEOUT_MS), minMs) - connection.silenceMs,
      0,
    );
  }
}

/** Wait for the copies that are still outstanding, until all of their connections have timed out. */
async function lateReply(call: Call, timeoutMs: number, failure: Error): Promise<unknown> {
  while (call.silenceMs < timeoutMs) {
    const outcome = await call.next(timeoutMs - call.silenceMs);
    if (outcome && !outcome.failure) return outcome.reply;
  }
  throw new UnavailableError(failure);
}
