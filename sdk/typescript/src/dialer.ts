/** Open sockets. All share one TLS context, and resume TLS sessions, because both are expensive. */

import * as net from "node:net";
import * as tls from "node:tls";
import { Host } from "./host.js";
import { Warning } from "./log.js";
import type { Callbacks, Endpoint } from "./options.js";

export interface Dial {
  socket: net.Socket;
  isLookingUp(): boolean;
  /** Have later sockets try this socket's address first. */
  prefer(): void;
  /** Log a failover, and have later sockets try the host's other addresses first. */
  avoid(failure: Error): void;
}

export class Dialer {
  readonly credentials: Callbacks["credentials"];
  readonly #failovers: Warning;
  #context: tls.SecureContext | undefined;
  /** By address, because Node.js does not check the host name again when it resumes a session. */
  readonly #sessions = new Map<string, Buffer>();
  readonly #hosts = new Map<string, Host>();

  constructor({ credentials, logger }: Callbacks) {
    this.credentials = credentials;
    this.#failovers = new Warning(logger);
  }

  /** The most addresses that any host is known to have. */
  get addressCount(): number {
    let count = 1;
    for (const host of this.#hosts.values()) count = Math.max(count, host.addressCount);
    return count;
  }

  dial(endpoint: Endpoint): Dial {
    const { address } = endpoint;
    const host = this.#hosts.get(address) ?? new Host(endpoint.tls?.lookup);
    this.#hosts.set(address, host);
    let isLookingUp = false;
    const socket = this.#connect(endpoint, (...args) => {
      isLookingUp = true;
      host.lookup(...args);
    });
    let ip: string | undefined;
    socket.once("lookup", (_, first) => {
      isLookingUp = false;
      ip = first;
    });
    socket.once("connect", () => {
      if (ip && ip !== socket.remoteAddress) host.avoid(ip); // Node.js has given up on it
      ip &&= socket.remoteAddress;
    });
    const avoid = (failure: Error) => {
      host.avoid(ip);
      this.#failovers.log(`failing over from ${address}${ip ? ` (${ip})` : ""}`, failure);
    };
    return { socket, avoid, prefer: () => host.prefer(ip), isLookingUp: () => isLookingUp };
  }

  #connect({ address, tls: options }: Endpoint, lookup: net.LookupFunction): net.Socket {
    const colon = address.lastIndexOf(":");
    const host = address.slice(0, colon).replace(/^\[|\]$/g, "");
    const port = Number(address.slice(colon + 1));
    if (!options) return net.connect({ host, port, lookup });
    this.#context ??= options.secureContext ?? tls.createSecureContext(options);
    const session = this.#sessions.get(address);
    return tls
      .connect({
        ...(net.isIP(host) ? {} : { servername: host }),
        ...(session ? { session } : {}),
        ...options,
        checkServerIdentity: withoutThrowing(options.checkServerIdentity ?? tls.checkServerIdentity),
        secureContext: this.#context,
        host,
        port,
        lookup,
      })
      .on("session", (ticket) => this.#sessions.set(address, ticket))
      .on("error", () => this.#sessions.delete(address)); // the session may be the cause
  }
}

/** Make a check that throws reject the certificate, instead of crashing the process. */
function withoutThrowing(check: typeof tls.checkServerIdentity): typeof tls.checkServerIdentity {
  return (host, certificate) => {
    try {
      return check(host, certificate);
    } catch (cause) {
      return new Error("the checkServerIdentity callback failed", { cause });
    }
  };
}
