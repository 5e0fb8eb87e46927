/** Open sockets. All share one TLS context, and resume TLS sessions, because both are expensive. */

import * as net from "node:net";
import * as tls from "node:tls";
import { Host } from "./host.js";
import { Warning } from "./log.js";
import type { Callbacks, Endpoint } from "./options.js";
import { Tasks } from "./tasks.js";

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
  readonly tasks = new Tasks();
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

  /** Return the IP addresses of an endpoint, or none if the lookup fails. */
  async resolve(endpoint: Endpoint): Promise<{ ip: string; port: number }[]> {
    const { host, port } = splitAddress(endpoint.address);
    const ips = net.isIP(host) ? [host] : await this.#hostOf(endpoint).resolve(host);
    return ips.map((ip) => ({ ip, port }));
  }

  dial(endpoint: Endpoint): Dial {
    const { address } = endpoint;
    const host = this.#hostOf(endpoint);
    let isLookingUp = false;
    const socket = this.#connect(endpoint, (...args) => {
      isLookingUp = true;
      (endpoint.ip ? fixedLookup(endpoint.ip) : host.lookup)(...args);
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

  #hostOf(endpoint: Endpoint): Host {
    const host = this.#hosts.get(endpoint.address) ?? new Host(endpoint.tls?.lookup, this.tasks);
    this.#hosts.set(endpoint.address, host);
    return host;
  }

  #connect({ address, tls: options }: Endpoint, lookup: net.LookupFunction): net.Socket {
    const { host, port } = splitAddress(address);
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

function splitAddress(address: string): { host: string; port: number } {
  const colon = address.lastIndexOf(":");
  return { host: address.slice(0, colon).replace(/^\[|\]$/g, ""), port: Number(address.slice(colon + 1)) };
}

/** Return a lookup that finds only `address`. The socket keeps its host name, for TLS to verify. */
function fixedLookup(address: string): net.LookupFunction {
  const family = net.isIP(address);
  return (_name, { all }, callback) => {
    // The socket does not have its listeners yet.
    void Promise.resolve().then(() => callback(null, all ? [{ address, family }] : address, family));
  };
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
