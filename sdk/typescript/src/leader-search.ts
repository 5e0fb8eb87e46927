/**
 * Find the leader for a client that prefers it.
 *
 * A check asks the shared connection's node for its role. If that is a follower, it opens a probe connection
 * to each other address in turn. There is at most one check and one probe. Only a command's reply starts a
 * check, so an idle client has no timer. A failed probe affects nothing but the time of the next check.
 */

import { Connection, REPLY_TIMEOUT_MS } from "./connection.js";
import type { Nodes } from "./nodes.js";
import type { Endpoint } from "./options.js";
import { clearTimeout, Interrupt, now, setImmediate, setTimeout } from "./time.js";

/** The delay between checks is random, from the interval to twice that. */
const INTERVAL_MIN_MS = 2_000;
const INTERVAL_MAX_MS = 30_000;
const PROBE_DELAY_MS = 20;
const CONNECT_SLACK_MS = 100;
const ROUND_TRIP_SAMPLES = 3;
const ABORTED = new Error("the check for the leader was aborted");

export class LeaderSearch {
  readonly #nodes: Nodes;
  #intervalMs = INTERVAL_MIN_MS;
  #notBefore = 0;
  /** Set while a check is in progress. */
  #interrupt: Interrupt | undefined;
  #probe: Connection | undefined;

  constructor(nodes: Nodes) {
    this.#nodes = nodes;
  }

  checkIfDue(): void {
    if (this.#interrupt || now() < this.#notBefore) return;
    const origin = this.#nodes.latest;
    if (!origin?.isReady || origin.failure || this.#nodes.policy.nodeCount === 1) return;
    // Like a watch, HELLO would wait for the writes in flight, and so would the renewals behind it.
    if (!origin.isIdle && !this.#nodes.renewalsHaveSlack()) return;
    const interrupt = new Interrupt();
    this.#interrupt = interrupt;
    void this.#check(origin, interrupt)
      .catch(() => false)
      .then((isOnLeader) => {
        if (this.#interrupt !== interrupt) return; // `abort` has scheduled the next check
        this.#interrupt = undefined;
        this.#schedule(isOnLeader ? INTERVAL_MIN_MS : 2 * this.#intervalMs);
      });
  }

  /** End the check in progress, because its probe may have the last connection that a node allows. */
  abort(): void {
    if (!this.#interrupt) return;
    this.#interrupt.trigger(ABORTED);
    this.#interrupt = undefined;
    this.#probe?.close();
    this.#schedule(this.#intervalMs);
  }

  /** Abort the check and end the backoff, after a failover. */
  restart(): void {
    this.abort();
    if (this.#intervalMs > INTERVAL_MIN_MS) this.#schedule(INTERVAL_MIN_MS);
  }

  #schedule(intervalMs: number): void {
    this.#intervalMs = Math.min(intervalMs, INTERVAL_MAX_MS);
    this.#notBefore = now() + this.#intervalMs * (1 + Math.random());
  }

  /** Return whether the commands now go to the leader. */
  async #check(origin: Connection, interrupt: Interrupt): Promise<boolean> {
    if (await interrupt.race(isLeader(origin))) return true;
    const { remoteAddress, remotePort } = origin.dial.socket;
    const tried = new Set([`${remoteAddress} ${remotePort}`]);
    for (const [index, endpoint] of this.#nodes.route.endpoints.entries()) {
      for (const { ip, port } of await interrupt.race(this.#nodes.dialer.resolve(endpoint))) {
        if (tried.has(`${ip} ${port}`)) continue;
        tried.add(`${ip} ${port}`);
        // The previous probe's socket closes in this time, and a process that has finished its work exits.
        await interrupt.sleep(PROBE_DELAY_MS, { keepsAlive: false });
        interrupt.throwIfTriggered();
        const probe = this.#openProbe({ ...endpoint, ip }, origin);
        const isFound = await confirmLeader(probe);
        interrupt.throwIfTriggered(); // `abort` has closed the probe
        this.#probe = undefined;
        const isNear = (probe.roundTripMs ?? Infinity) <= farthestMs(origin);
        if (isFound && isNear && this.#nodes.move(origin, probe, index)) return true;
        probe.close();
        if (isFound) return false;
      }
    }
    return false;
  }

  #openProbe(endpoint: Endpoint, origin: Connection): Connection {
    const probe = new Connection(this.#nodes.dialer, endpoint, REPLY_TIMEOUT_MS);
    const { socket } = probe.dial;
    // A pending TCP connect keeps the process alive despite `unref`, and a slow one means a distant node.
    // If the event loop was blocked, the connect may have succeeded. Immediates run after that is noticed.
    const giveUp = () => setImmediate(() => socket.connecting && probe.close());
    const timer = setTimeout(giveUp, farthestMs(origin) + CONNECT_SLACK_MS).unref();
    socket.once("close", () => clearTimeout(timer));
    this.#probe = probe;
    return probe;
  }
}

/** Return the longest round trip at which the leader is not clearly farther away than this node. */
export function farthestMs({ roundTripMs = 0 }: Pick<Connection, "roundTripMs">): number {
  return 2 * roundTripMs + 1;
}

/** Unlike ROLE, HELLO needs no permission. */
async function isLeader(connection: Connection): Promise<boolean> {
  const reply = (await connection.send(["HELLO", 3])) as { role?: unknown } | null;
  return reply?.role === "master";
}

/** Ask several times, to measure the round trip. */
async function confirmLeader(probe: Connection): Promise<boolean> {
  for (let sample = 0; sample < ROUND_TRIP_SAMPLES; sample++) {
    if (!(await isLeader(probe).catch(() => false))) return false;
  }
  return true;
}
