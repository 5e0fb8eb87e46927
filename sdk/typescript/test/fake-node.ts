/** A scripted server. It grants every lock, unless a test replaces a command's handler. */

import { EventEmitter, once } from "node:events";
import { type AddressInfo, createServer, type Socket } from "node:net";
import { performance } from "node:perf_hooks";
import type { TestContext } from "node:test";
import { Client, type ClientOptions } from "../src/index.js";
import { Decoder } from "../src/resp.js";

/** Returns the encoded reply. After null, the connection stays silent, unless the reply is a push. */
type Handler = (command: string[], socket: Socket) => string | null | Promise<string>;

export function map(fields: Record<string, string | number>): string {
  const value = (each: string | number) => (typeof each === "number" ? `,${each}` : `+${each}`);
  const pairs = Object.entries(fields).map(([name, each]) => `+${name}\r\n${value(each)}\r\n`);
  return `%${pairs.length}\r\n${pairs.join("")}`;
}

export const TOKEN = Number.MAX_SAFE_INTEGER;
export const GRANTED = map({ status: "granted", version: TOKEN });
export const RENEWED = map({ version: TOKEN });
export const OK = ":1\r\n";

export function rejection(status: "held" | "timeout", retryAfterMs = 40): string {
  const backoff = { backoff_initial_ms: 1, backoff_max_ms: 1, backoff_multiplier: 2, backoff_jitter: 0 };
  return map({ status, owner: "rival", retry_after_ms: retryAfterMs, ...backoff });
}

export const hangUp: Handler = (_, socket) => {
  socket.destroy();
  return null;
};

export const option = (command: string[], name: string) => command[command.indexOf(name) + 1];

/** Return the push that ends a wait. */
export function waitPush(command: string[], reply: string): string {
  return `>4\r\n+wait\r\n+${command[2]}\r\n+${option(command, "REQUEST")}\r\n${reply}`;
}

export class FakeNode {
  url = "";
  /** Whether it ignores all commands. */
  isHung = false;
  readonly sockets: Socket[] = [];
  readonly #commands: string[][] = [];
  readonly #scripts = new Map<string, (Handler | string | null)[]>([
    ["LOCK.ACQUIRE", [GRANTED]],
    ["LOCK.RENEW", [(command) => map({ version: Number(option(command, "VERSION")) })]],
  ]);
  readonly #events = new EventEmitter();

  static async start(t: TestContext, ip = "127.0.0.1", port = 0): Promise<FakeNode> {
    const node = new FakeNode();
    const server = createServer((socket) => node.#serve(socket)).listen(port, ip);
    await once(server, "listening");
    node.url = `redis://${ip}:${(server.address() as AddressInfo).port}`;
    t.after(() => {
      server.close();
      for (const socket of node.sockets) socket.destroy();
    });
    return node;
  }

  /** Reply to a command with each of `replies` in turn, and then repeat the last. */
  script(name: string, ...replies: (Handler | string | null)[]): void {
    this.#scripts.set(name, replies);
  }

  commands(prefix: string): string[][] {
    return this.#commands.filter(([name]) => name?.startsWith(prefix));
  }

  /** Wait until a command has arrived `count` times, and return the last of those. */
  async received(name: string, count = 1): Promise<string[]> {
    while (this.commands(name).length < count) await once(this.#events, "command");
    return this.commands(name)[count - 1] as string[];
  }

  #serve(socket: Socket): void {
    const decoder = new Decoder();
    let isSilent = false;
    let replies = Promise.resolve();
    const write = (reply: string | Promise<string>) => {
      replies = replies.then(async () => void socket.write(await reply));
    };
    this.sockets.push(socket);
    socket.on("error", () => {});
    socket.on("data", (chunk: Buffer) => {
      if (this.isHung) return; // it may be a TLS handshake
      for (const command of decoder.feed(chunk) as string[][]) {
        if (isSilent || this.isHung) return;
        this.#commands.push(command);
        const script = this.#scripts.get(command[0] as string) ?? [OK];
        const step = script.length > 1 ? script.shift() : script[0];
        const reply = typeof step === "function" ? step(command, socket) : step;
        if (command.includes("WAIT")) {
          write("+WAITING\r\n");
          if (reply) void Promise.resolve(reply).then((text) => write(waitPush(command, text)));
        } else if (reply) {
          write(reply);
        } else {
          isSilent = true;
        }
        this.#events.emit("command");
      }
    });
  }
}

export async function setUp(t: TestContext, options?: ClientOptions) {
  const node = await FakeNode.start(t);
  return { node, client: new Client(node.url, options) };
}

/** Return a reply that arrives when the test calls `send`. */
export function delayed(): { reply: Promise<string>; send: (reply: string) => void } {
  const { promise: reply, resolve: send } = Promise.withResolvers<string>();
  return { reply, send };
}

/** Return a function that moves the client's clock forward without running its timers. */
export function skewClock(t: TestContext): (ms: number) => void {
  const now = performance.now.bind(performance);
  let skewMs = 0;
  t.mock.method(performance, "now", () => now() + skewMs);
  return (ms) => {
    skewMs += ms;
  };
}
