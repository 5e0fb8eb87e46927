import assert from "node:assert/strict";
import dns from "node:dns";
import type { LookupFunction } from "node:net";
import { type TestContext, test } from "node:test";
import { Client } from "../src/index.js";
import { Lookups } from "../src/lookups.js";
import { FakeNode, GRANTED, hangUp, RENEWED, rejection, skewClock } from "./fake-node.js";

const FOUND = [{ address: "127.0.0.1", family: 4 }];

test("lookups of 5 seconds", { concurrency: true }, async (t) => {
  const nodes = new Map<string, FakeNode>();
  const original = dns.lookup as LookupFunction;
  const lookup: LookupFunction = (name, options, callback) => {
    if (!nodes.has(name)) return original(name, options, callback);
    const isSlow = nodes.get(name)?.commands("LOCK.ACQUIRE").length;
    setTimeout(() => callback(null, FOUND), isSlow ? 5_000 : 0);
  };
  t.mock.method(dns, "lookup", lookup);

  /** The node has three names, whose lookups become slow after its first acquire. */
  async function setUp(t: TestContext) {
    const node = await FakeNode.start(t);
    const names = [0, 1, 2].map((n) => `node-${nodes.size + n}.test`);
    for (const name of names) nodes.set(name, node);
    return { node, client: new Client(names.map((name) => node.url.replace("127.0.0.1", name))) };
  }

  await Promise.all([
    t.test("wait connects within the server's grace period", async (t) => {
      const { node, client } = await setUp(t);
      node.script("LOCK.ACQUIRE", rejection("held"), GRANTED);
      await client.withLock("a", { ttlMs: 600_000, signal: AbortSignal.timeout(10_000) }, () => {});
    }),
    t.test("lock survives a reconnect", async (t) => {
      const { node, client } = await setUp(t);
      node.script("LOCK.RENEW", hangUp, RENEWED);
      await client.withLock("a", { ttlMs: 30_000 }, () => node.received("LOCK.RENEW", 2));
    }),
  ]);
});

test("only a slow lookup is reused, and not for long", async (t) => {
  const advance = skewClock(t);
  const durationsMs = [0, 60_000, 0];
  const lookups = new Lookups((_name, _options, callback) => {
    advance(durationsMs.shift() ?? 0);
    callback(null, FOUND);
  });
  for (const [pauseMs, left] of [
    [0, 2],
    [0, 1],
    [5_000, 1],
    [5_000, 0],
  ] as const) {
    advance(pauseMs);
    assert.equal(await new Promise((resolve) => lookups.lookup("a.test", {}, resolve)), null);
    assert.equal(durationsMs.length, left);
  }
});
