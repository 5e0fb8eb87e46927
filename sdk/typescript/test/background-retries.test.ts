/** Background retries keep no process alive, and disturb no other call or lock. */

import assert from "node:assert/strict";
import { execFile } from "node:child_process";
import dns from "node:dns";
import type { LookupFunction } from "node:net";
import { test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { promisify } from "node:util";
import { Client } from "../src/index.js";
import { startBlackHole } from "./black-hole.js";
import { FakeNode, hangUp, OK, setUp } from "./fake-node.js";

const LONG = { ttlMs: 600_000 };
const NO_QUORUM = "-NOQUORUM x\r\n";
const UNAVAILABLE = { name: "UnavailableError" };
const FOUND = [{ address: "127.0.0.1", family: 4 }];

/** What a program meets once its work is done. A node at 127.0.0.1 serves it until then. */
interface Outage {
  /** The new result of lookups: .2 ignores connects, .3 is hung, and .4 rejects connects. */
  ips?: string[];
  /** Whether the other URL uses TLS. */
  hasTls?: true;
  /** What fails after five seconds. */
  slow?: "lookup" | "credentials";
}

const OUTAGES: Record<string, Outage> = {
  connect: { ips: ["127.0.0.2"] },
  "connect to a second address": { ips: ["127.0.0.4", "127.0.0.2"] },
  login: { ips: ["127.0.0.3"] },
  "login at a second address": { ips: ["127.0.0.4", "127.0.0.3"] },
  "TLS handshake": { ips: ["127.0.0.3"], hasTls: true },
  "TLS handshake at a second address": { ips: ["127.0.0.4", "127.0.0.3"], hasTls: true },
  lookup: { slow: "lookup" },
  "credentials callback": { slow: "credentials" },
};

/** Fails to release a lock, works until a retry has started, and ends. Prints how long its exit takes. */
const PROGRAM = `
  const { Client } = require(${JSON.stringify(require.resolve("../src/index.js"))});
  const [urls, coming] = JSON.parse(process.argv[1]);
  let outage = {};
  require("node:dns").lookup = (_name, _options, callback) => {
    if (outage.slow === "lookup") return setTimeout(callback, 5000, new Error("EAI_AGAIN"));
    callback(null, (outage.ips ?? ["127.0.0.1"]).map((address) => ({ address, family: 4 })));
  };
  const credentials = () => new Promise((resolve, reject) => {
    outage.slow === "credentials" ? setTimeout(reject, 5000) : resolve({ password: "x" });
  });
  new Client(urls, { retryTimeoutMs: 0, credentials })
    .withLock("a", { ttlMs: 600000 }, () => { outage = coming; })
    .catch((error) => setTimeout(() => {
      const doneAt = Date.now();
      process.on("exit", () => require("node:fs").writeSync(1, error.name + " " + (Date.now() - doneAt)));
    }, 1500));`;

const named = (url: string, name: string) => url.replace("127.0.0.1", name);

test("process exits without close during background retries", { concurrency: true }, async (t) => {
  const runs = Object.entries(OUTAGES).map(([name, outage]) =>
    t.test(`${name} hangs`, async (t) => {
      const node = await FakeNode.start(t);
      node.script("LOCK.RELEASE", hangUp);
      const port = Number(new URL(node.url).port);
      if (outage.ips?.includes("127.0.0.2")) await startBlackHole(t, "127.0.0.2", port);
      (await FakeNode.start(t, "127.0.0.3", port)).isHung = true;
      const urls = [`redis://a.test:${port}`, `${outage.hasTls ? "rediss" : "redis"}://b.test:${port}`];
      const words = ["--eval", PROGRAM, JSON.stringify([urls, outage])];
      const { stdout } = await promisify(execFile)(process.execPath, words, { timeout: 45_000 });
      const [error, lingeredMs] = stdout.split(" ");
      assert.equal(error, "UnavailableError");
      // An attempt in progress takes a second per address, and its last callback cannot be canceled.
      assert.ok(Number(lingeredMs) < (outage.slow ? 12_000 : 8_000), `it exited after ${lingeredMs} ms`);
      t.diagnostic(`it exited after ${lingeredMs} ms`);
    }),
  );
  await Promise.all(runs);
});

test("idle connection to a host's second address does not keep the process alive", async (t) => {
  const node = await FakeNode.start(t);
  const program = `
    const { Client } = require(${JSON.stringify(require.resolve("../src/index.js"))});
    const found = ["127.0.0.4", "127.0.0.1"].map((address) => ({ address, family: 4 }));
    require("node:dns").lookup = (_name, _options, callback) => callback(null, found);
    globalThis.client = new Client(process.argv[1]);
    client.withLock("a", () => console.log("done"));`;
  const words = ["--eval", program, named(node.url, "a.test")];
  const { stdout } = await promisify(execFile)(process.execPath, words, { timeout: 20_000 });
  assert.equal(stdout, "done\n");
});

test("retries leave a slow connect to the call that waits for it", { timeout: 30_000 }, async (t) => {
  const node = await FakeNode.start(t);
  const client = new Client(named(node.url, "a.test"), { retryTimeoutMs: 0 });
  t.after(() => client.close());
  let delayMs = 0;
  const lookup: LookupFunction = (_name, _options, callback) => setTimeout(callback, delayMs, null, FOUND);
  t.mock.method(dns, "lookup", lookup);
  const lock = await client.acquire("a", LONG);
  node.script("LOCK.RELEASE", hangUp, OK);
  await assert.rejects(lock.release(), UNAVAILABLE);
  delayMs = 1_300; // spans the end of the first pause
  await client.withLock("b", LONG, () => {});
  while (node.commands("LOCK.RELEASE").filter(([, name]) => name === "a").length < 2) await sleep(20);
});

test("callback that hung before an outage does not delay its retries", { timeout: 30_000 }, async (t) => {
  const node = await FakeNode.start(t);
  let calls = 0;
  const credentials = () => (calls++ === 0 ? new Promise<never>(() => {}) : { password: "x" });
  const client = new Client(node.url, { retryTimeoutMs: 0, credentials });
  t.after(() => client.close());
  await assert.rejects(client.acquire("a", LONG), UNAVAILABLE);
  const lock = await client.acquire("a", LONG);
  node.script("LOCK.RELEASE", hangUp, OK);
  await assert.rejects(lock.release(), UNAVAILABLE);
  await node.received("LOCK.RELEASE", 2);
});

test("retried release cannot match a later hold", { timeout: 30_000 }, async (t) => {
  const { node, client } = await setUp(t, { retryTimeoutMs: 0 });
  t.after(() => client.close());
  node.script("LOCK.RELEASE", NO_QUORUM);
  const first = await client.acquire("a", LONG);
  await assert.rejects(first.release(), UNAVAILABLE);
  // The fake node gives every hold the same token.
  const later = [await client.acquire("a", LONG), await new Client(node.url).acquire("a", LONG)];
  node.script("LOCK.RELEASE", OK);
  const [, , retried] = await node.received("LOCK.RELEASE", node.commands("LOCK.RELEASE").length + 1);
  await Promise.all(later.map((lock) => lock.release()));
  assert.equal(retried, first.owner);
  assert.equal(new Set([first, ...later].map((lock) => lock.owner)).size, 3);
});
