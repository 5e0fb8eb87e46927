/**
 * Wait on servers before 0.7.0, where each wait blocks a connection.
 *
 * A blocked connection cannot carry a heartbeat, so a wait reconnects after each slice.
 * Only a few handshakes run at a time: if all ran concurrently, they would all time out.
 */

import { Connection, REPLY_TIMEOUT_MS } from "./connection.js";
import { hasCode } from "./errors.js";
import type { Nodes, Route } from "./nodes.js";
import type { Endpoint } from "./options.js";
import { clearTimeout, type Interrupt, now, setTimeout } from "./time.js";
import { type Wait, WaitRetries } from "./wait.js";

/** The cluster keeps the position of a hung node's waiter for at least 13 s. */
const SLICE_MS = 8_000;
const HANDSHAKES_MAX = 4;
const SPARE_CONNECTIONS_MAX = 8;
const SPARE_TIMEOUT_MS = 5_000;

export class BlockingWaits {
  readonly #nodes: Nodes;
  readonly #obstacle: () => Error | undefined;
  readonly #blocked = new Set<Connection>();
  /** Connections whose wait has ended, each with the timer that closes it unless it is reused. */
  readonly #spares = new Map<Connection, NodeJS.Timeout>();
  #handshakes = 0;
  /** Each function lets a waiter start its handshake. */
  readonly #turns = new Set<() => void>();
  /** Where to connect after a failure. Otherwise, the node of the other commands is used. */
  #nextRoute: Route | undefined;
  #lastHandshakeFailure: { failure: Error; at: number } | undefined;

  /** `obstacle` returns an error while no connection may be opened. */
  constructor(nodes: Nodes, obstacle: () => Error | undefined) {
    this.#nodes = nodes;
    this.#obstacle = obstacle;
  }

  async send(wait: Wait): Promise<unknown> {
    const { call } = wait;
    const retries = new WaitRetries(this.#nodes, wait);
    let connection: Connection | undefined;
    try {
      for (;;) {
        const route = this.#route;
        const next = await this.#open(route, call.interrupt, connection);
        if (!(next instanceof Connection)) {
          await retries.pause(next, Infinity);
          continue;
        }
        connection = next;
        call.send(connection, wait.command);
        const outcome = await this.#slice(wait, connection);
        if (outcome && !outcome.failure) {
          this.#keepSpare(connection);
          connection = undefined;
          return outcome.reply;
        }
        if (!outcome) {
          retries.reset();
          continue;
        }
        if (hasCode(outcome.failure, "BUSY")) {
          this.#keepSpare(connection); // the limit is the user's, so the connection is still good
        } else {
          this.#leave(route, connection, outcome.failure);
          connection.close();
        }
        connection = undefined;
        await retries.pause(outcome.failure, call.sentAt);
      }
    } finally {
      connection?.close();
    }
  }

  /** Make room for another connection. */
  closeOne(failure: Error): void {
    const [connection] = [...this.#spares.keys(), ...this.#blocked].filter((each) => !each.isClosed);
    connection?.close(failure);
  }

  close(): void {
    for (const spare of this.#spares.keys()) this.#removeSpare(spare).close();
  }

  get #route(): Route {
    return this.#nextRoute ?? this.#nodes.route;
  }

  /** Move all waiters on to the next node, unless another waiter has already done so. */
  #leave(route: Route, connection: Connection, failure: Error): void {
    connection.avoid(failure);
    if (route === this.#route) this.#nextRoute = route.after(failure);
  }

  /** Return how the wait on this connection ends, or undefined at the end of the slice. */
  async #slice({ call }: Wait, connection: Connection) {
    const endsAt = now() + SLICE_MS;
    this.#blocked.add(connection);
    try {
      while (now() < endsAt) {
        const outcome = await call.next(endsAt - now());
        // The failure of the previous slice's connection is expected.
        if (outcome && (!outcome.failure || outcome.channel === connection)) return outcome;
      }
      return undefined;
    } finally {
      this.#blocked.delete(connection);
    }
  }

  /** Return a ready connection, or the failure. `previous` keeps the queue position until this one's turn. */
  async #open(route: Route, interrupt: Interrupt, previous?: Connection): Promise<Connection | Error> {
    const spare = this.#takeSpare(route.endpoint);
    if (spare) {
      previous?.close();
      return spare;
    }
    const askedAt = now();
    await this.#takeTurn(interrupt);
    try {
      // Otherwise, a hung node would cost each waiter in line a timeout of its own.
      const last = this.#lastHandshakeFailure;
      const failure = this.#obstacle() ?? (last && last.at > askedAt ? last.failure : undefined);
      if (failure) return failure;
      previous?.close();
      return await this.#connect(route, interrupt);
    } finally {
      this.#passTurn();
    }
  }

  async #connect(route: Route, interrupt: Interrupt): Promise<Connection | Error> {
    const timeoutMs = Math.max(REPLY_TIMEOUT_MS, 4 * this.#nodes.roundTripMs);
    this.#nodes.leaderSearch?.abort();
    const connection = new Connection(this.#nodes.dialer, route.endpoint, timeoutMs);
    const ended = new Promise<unknown>((resolve) => {
      connection.onProgress = () => resolve(undefined);
      connection.onFailure = resolve;
    });
    await interrupt.race(ended).catch((reason) => {
      connection.close();
      throw reason;
    });
    const { failure } = connection;
    if (failure) {
      this.#lastHandshakeFailure = { failure, at: now() };
      this.#leave(route, connection, failure);
    }
    connection.silenceMaxMs = Infinity;
    return failure ?? connection;
  }

  async #takeTurn(interrupt: Interrupt): Promise<void> {
    interrupt.throwIfTriggered();
    if (this.#handshakes < HANDSHAKES_MAX) {
      this.#handshakes++;
      return;
    }
    let start = () => {};
    const turn = new Promise<void>((resolve) => {
      start = resolve;
    });
    this.#turns.add(start);
    await interrupt.race(turn).catch((reason) => {
      if (!this.#turns.delete(start)) this.#passTurn(); // the turn came together with the interrupt
      throw reason;
    });
  }

  #passTurn(): void {
    const [start] = this.#turns;
    if (start) {
      this.#turns.delete(start);
      start();
    } else {
      this.#handshakes--;
    }
  }

  #takeSpare({ address }: Endpoint): Connection | undefined {
    for (const spare of this.#spares.keys()) {
      if (!spare.failure && spare.endpoint.address === address) return this.#removeSpare(spare);
    }
    return undefined;
  }

  #keepSpare(connection: Connection): void {
    // If an earlier slice got the reply, this connection still owes one.
    if (this.#spares.size < SPARE_CONNECTIONS_MAX && connection.isIdle) {
      const close = () => this.#removeSpare(connection).close();
      this.#spares.set(connection, setTimeout(close, SPARE_TIMEOUT_MS).unref());
    } else {
      connection.close();
    }
  }

  #removeSpare(connection: Connection): Connection {
    clearTimeout(this.#spares.get(connection));
    this.#spares.delete(connection);
    return connection;
  }
}
