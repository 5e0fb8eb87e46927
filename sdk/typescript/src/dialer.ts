/** Open sockets. All share one TLS context, and resume TLS sessions, because both are expensive. */

import * as net from "node:net";
import * as tls from "node:tls";
import type { Endpoint } from "./options.js";

export class Dialer {
  #context: tls.SecureContext | undefined;
  /** By address, because Node.js does not check the host name again when it resumes a session. */
  readonly #sessions = new Map<string, Buffer>();

  dial({ address, tls: options }: Endpoint): net.Socket {
    const colon = address.lastIndexOf(":");
    const host = address.slice(0, colon).replace(/^\[|\]$/g, "");
    const port = Number(address.slice(colon + 1));
    if (!options) return net.connect(port, host);
    this.#context ??= options.secureContext ?? tls.createSecureContext(options);
    const session = this.#sessions.get(address);
    return tls
      .connect({
        ...(net.isIP(host) ? {} : { servername: host }),
        ...(session ? { session } : {}),
        ...options,
        secureContext: this.#context,
        host,
        port,
      })
      .on("session", (ticket) => this.#sessions.set(address, ticket))
      .on("error", () => this.#sessions.delete(address)); // the session may be the cause
  }
}
