/** One pipelined RESP3 connection. It never reconnects or resends, and does not keep the process alive. */

import type { Socket } from "node:net";
import type { Dial, Dialer } from "./dialer.js";
import { isConnectionLimit, ServerError } from "./errors.js";
import type { Credentials, Endpoint } from "./options.js";
import { type Command, Decoder, encode, Push } from "./resp.js";
import { clearTimeout, now, setImmediate, setTimeout } from "./time.js";

export const REPLY_TIMEOUT_MS = 2_000;
/** Only urgent commands exceed this many in flight, so a renewal never queues behind more. */
const WINDOW = 256;
const CLOSED = new Error("the connection was closed");

/** One send of a command. Unless it is withdrawn, it ends with either `onReply` or `onFailure`. */
export interface Request {
  /** Whether it bypasses the window. */
  readonly isUrgent: boolean;
  /** Called with the current time when it is about to be written. */
  onSend(time: number): Command;
  /** The reply may be a ServerError. */
  onReply(reply: unknown): void;
  /** The connection has ended. If the command was sent, it may have been executed. */
  onFailure(failure: Error): void;
}

export interface Channel {
  /** For how long a reply has been due, without any data from the node. */
  readonly silenceMs: number;
  submit(request: Request): void;
  /** Do not send the request, unless that has already happened. */
  withdraw(request: Request): void;
  close(failure: Error): void;
}

export class Connection implements Channel {
  /** Whether the handshake has succeeded. Until then, a command could run as the wrong user. */
  isReady = false;
  /** Why the connection must not be used for further commands. */
  failure: Error | undefined;
  lastDataAt = now();
  /** The smallest round trip so far. */
  roundTripMs: number | undefined;
  onPush: ((items: unknown[]) => void) | undefined;
  /** Called when the handshake has succeeded, and after each later reply. */
  onProgress: (() => void) | undefined;
  /** Called once, when `failure` is set. */
  onFailure: ((failure: Error) => void) | undefined;
  readonly dial: Dial;
  readonly #socket: Socket;
  readonly #decoder = new Decoder();
  /** Requests that wait for the handshake, or for room in the window. */
  readonly #unsent = { urgent: new Set<Request>(), other: new Set<Request>() };
  readonly #pending: { request: Request; sentAt: number }[] = [];
  #output = "";
  /** When the connection last went from idle to expecting a reply. */
  #busySince = Infinity;
  #timer: NodeJS.Timeout | undefined;

  /** The connection closes after `silenceMaxMs` without a reply that is due. */
  constructor(
    dialer: Dialer,
    readonly endpoint: Endpoint,
    public silenceMaxMs: number,
  ) {
    this.dial = dialer.dial(endpoint);
    this.#socket = this.dial.socket.setNoDelay().unref();
    // Node.js forgets `unref` when it moves on to a host's next address.
    this.#socket.once("connect", () => this.#socket.unref());
    for (const event of ["connect", "secureConnect", "data"]) {
      this.#socket.on(event, () => {
        this.lastDataAt = now();
      });
    }
    this.#socket.on("data", (chunk: Buffer) => this.#receive(chunk));
    this.#socket.on("error", (error: NodeJS.ErrnoException) =>
      this.close(error.code === "ECONNRESET" ? this.#withTlsHint(error) : error),
    );
    this.#socket.on("end", () =>
      this.close(this.#withTlsHint(new Error(`${endpoint.address} closed the connection`))),
    );

    if (dialer.credentials) {
      // A callback that hangs counts as a silent node.
      this.#expectReply();
      loginFrom(dialer.credentials)
        .finally(dialer.tasks.start())
        .then(
          (login) => this.failure || this.#handshake(login),
          (failure) => this.close(failure),
        );
    } else {
      this.#handshake(endpoint.credentials);
    }
  }

  #handshake(credentials: Endpoint["credentials"]): void {
    const { address, database, clientName } = this.endpoint;
    const lacksColon = this.endpoint.lacksColon && credentials === this.endpoint.credentials;
    // Unlike CLIENT SETNAME, this needs no permission.
    const name = clientName ? ["SETNAME", clientName] : [];
    const hello = ["HELLO", 3, ...(credentials ? ["AUTH", ...credentials] : []), ...name, "ASYNCWAIT"];
    const commands = database ? [hello, ["SELECT", database]] : [hello];
    for (const command of commands) {
      const onReply = (reply: unknown) => {
        if (isOldServer(reply)) this.close(new ServerError(`ERR ${address} is too old; ${NEEDS_RELEASE}`));
        else if (!(reply instanceof ServerError)) this.isReady = command === commands.at(-1);
        else if (command !== hello) this.close(reply);
        else this.close(withVersionHint(lacksColon ? withColonHint(reply) : reply, address));
      };
      this.#write({ isUrgent: true, onSend: () => command, onReply, onFailure: () => {} });
    }
  }

  /** A node that is still working through earlier commands is busy, not hung, so any data resets this. */
  get silenceMs(): number {
    return this.#busySince === Infinity ? 0 : now() - Math.max(this.#busySince, this.lastDataAt);
  }

  get isIdle(): boolean {
    return this.#pending.length === 0;
  }

  get hasUnsent(): boolean {
    return this.#unsent.urgent.size + this.#unsent.other.size > 0;
  }

  get isClosed(): boolean {
    return this.#socket.destroyed;
  }

  submit(request: Request): void {
    if (this.failure) {
      request.onFailure(this.failure);
    } else if (this.isReady && (request.isUrgent || this.#hasRoom)) {
      this.#write(request);
    } else {
      this.#unsent[request.isUrgent ? "urgent" : "other"].add(request);
    }
  }

  withdraw(request: Request): void {
    this.#unsent[request.isUrgent ? "urgent" : "other"].delete(request);
  }

  /** Send a command once, and return its reply. */
  send(command: Command): Promise<unknown> {
    return new Promise((resolve, reject) => {
      const onReply = (reply: unknown) => (reply instanceof ServerError ? reject(reply) : resolve(reply));
      this.submit({ isUrgent: false, onSend: () => command, onReply, onFailure: reject });
    });
  }

  /** Send nothing more, and close the connection once the outstanding replies have arrived. */
  retire(failure: Error): void {
    if (!this.failure) {
      this.failure = failure;
      for (const requests of Object.values(this.#unsent)) {
        for (const request of requests) request.onFailure(failure);
        requests.clear();
      }
      this.onFailure?.(failure);
    }
    if (this.isIdle || !this.isReady) {
      clearTimeout(this.#timer);
      this.#socket.destroy();
    }
  }

  /** Report that the client leaves this node, unless it has closed the connection for its own reasons. */
  avoid(failure: Error): void {
    if (failure !== CLOSED) this.dial.avoid(failure);
  }

  close(failure = CLOSED): void {
    const pending = this.#pending.splice(0);
    this.retire(failure);
    for (const { request } of pending) request.onFailure(failure);
  }

  /** Whether a request that is not urgent can be sent now, without overtaking another. */
  get #hasRoom(): boolean {
    return this.#pending.length < WINDOW && this.#unsent.other.size === 0;
  }

  #fillWindow(): void {
    for (const requests of [this.#unsent.urgent, this.#unsent.other]) {
      for (const request of requests) {
        if (!request.isUrgent && this.#pending.length >= WINDOW) return;
        requests.delete(request);
        this.#write(request);
      }
    }
  }

  #write(request: Request): void {
    // Concurrent tasks share one write, which saves system calls here and on the server.
    // Fake timers replace process.nextTick and queueMicrotask, but not promises.
    if (!this.#output) void Promise.resolve().then(() => this.#flush());
    const sentAt = now();
    this.#output += encode(request.onSend(sentAt));
    this.#pending.push({ request, sentAt });
  }

  #flush(): void {
    if (this.isClosed) return;
    this.#socket.write(this.#output);
    this.#output = "";
    this.#expectReply();
  }

  /** A TLS port closes a plaintext connection without any reply. */
  #withTlsHint(error: Error): Error {
    if (!this.endpoint.tls && this.roundTripMs === undefined)
      error.message += "; if that is a TLS port, use rediss://";
    return error;
  }

  #expectReply(): void {
    this.#busySince = Math.min(this.#busySince, now());
    if (!this.#timer) this.#closeIfSilent();
  }

  #closeIfSilent(): void {
    this.#timer = undefined;
    if (this.isClosed || this.#busySince === Infinity || this.silenceMaxMs === Infinity) return;
    const remainingMs = this.silenceMaxMs - this.silenceMs;
    if (remainingMs <= 0) {
      this.close(new SilenceError(this));
    } else {
      // If the event loop was blocked, the reply may be in the socket. Immediates run after it is read.
      this.#timer = setTimeout(() => setImmediate(() => this.#closeIfSilent()), remainingMs).unref();
    }
  }

  #receive(chunk: Buffer): void {
    try {
      for (const message of this.#decoder.feed(chunk)) {
        if (this.isClosed) return;
        if (message instanceof Push) this.onPush?.(message.items);
        else this.#settle(message);
      }
    } catch (error) {
      this.close(error as Error);
    }
    if (this.failure) {
      this.retire(this.failure);
    } else if (this.isReady) {
      this.#fillWindow();
      this.onProgress?.();
    }
  }

  #settle(reply: unknown): void {
    const pending = this.#pending.shift();
    if (!pending) throw new Error(`${this.endpoint.address} sent an unexpected reply`);
    if (this.isIdle) this.#busySince = Infinity;
    this.roundTripMs = Math.min(this.roundTripMs ?? Infinity, this.lastDataAt - pending.sentAt);
    pending.request.onReply(reply);
  }
}

const NEEDS_RELEASE = "the client needs resplock 0.12.0 or later";

/** Returns whether this is a reply to HELLO without the field `db`, which 0.12.0 added. */
function isOldServer(reply: unknown): boolean {
  return typeof reply === "object" && reply !== null && "server" in reply && !("db" in reply);
}

function withVersionHint(error: ServerError, address: string): ServerError {
  if (error.code !== "ERR" || isConnectionLimit(error)) return error;
  return new ServerError(`${error.message} (${address} rejected HELLO 3 ASYNCWAIT; ${NEEDS_RELEASE})`);
}

/** The user name may be a password, so it is not quoted. */
function withColonHint(error: ServerError): ServerError {
  if (error.code !== "WRONGPASS") return error;
  return new ServerError(
    `${error.message} The URL has a user name but no password; if that is the password, a colon is missing: redis://:PASSWORD@host`,
  );
}

/** The callback's error may quote a secret, so it is only the cause, and never reaches the log. */
async function loginFrom(callback: () => Credentials | PromiseLike<Credentials>): Promise<[string, string]> {
  try {
    const { username, password } = await callback();
    if (typeof password !== "string") throw new TypeError("its result must have a password that is a string");
    return [`${username || "default"}`, password];
  } catch (cause) {
    throw new Error("the credentials callback failed", { cause });
  }
}

export class SilenceError extends Error {
  constructor({ endpoint, silenceMs }: Connection) {
    super(`no reply from ${endpoint.address} in ${Math.round(silenceMs)} ms`);
  }
}
