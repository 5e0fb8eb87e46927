/** Optional commands share a connection with renewals, which the server makes wait for them. */

import assert from "node:assert/strict";
import { once } from "node:events";
import { type TestContext, test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { Connection } from "../src/connection.js";
import { Client, type LockOptions } from "../src/index.js";
import { Nodes } from "../src/nodes.js";
import { delayed, FakeNode, GRANTED, hangUp, OK, RENEWED, setUp, skewClock } from "./fake-node.js";

const LONG = { ttlMs: 600_000 };
const TIMEOUT = { timeout: 60_000 };
/** Longer than two of the watcher's intervals. */
const QUIET_MS = 700;

async function acquireMany(t: TestContext, client: Client, count: number, options: LockOptions) {
  const locks = await Promise.all(Array.from({ length: count }, (_, n) => client.acquire(`${n}`, options)));
  t.after(() => Promise.allSettled(locks.map((lock) => lock.release())));
  return locks;
}

/** Return a client with 100 locks, after a failover, whose overdue renewals have no replies yet. */
async function overdueRenewals(t: TestContext) {
  const advance = skewClock(t);
  const { node, client } = await setUp(t);
  const commit = delayed();
  const locks = await acquireMany(t, client, 100, { ttlMs: 12_000 });
  await node.received("LOCK.CHECK", 100);
  node.script("LOCK.RENEW", hangUp, () => commit.reply);
  node.script("HELLO", () => {
    advance(1_000);
    return OK;
  });
  await node.received("HELLO", 2);
  return { node, locks, commit };
}

test("watches wait for overdue renewals, and then follow in one command", TIMEOUT, async (t) => {
  const { node, locks, commit } = await overdueRenewals(t);
  const watches = node.commands("LOCK.WATCH").length;
  await sleep(QUIET_MS);
  const early = [node.commands("LOCK.WATCH").length, node.commands("LOCK.CHECK").length];
  commit.send(RENEWED);
  await node.received("LOCK.CHECK", 200);
  const watch = await node.received("LOCK.WATCH", watches + 1);
  await Promise.all(locks.map((lock) => lock.release()));
  assert.deepEqual(early, [watches, 100]);
  assert.deepEqual(watch, ["LOCK.WATCH", ...locks.map((lock) => lock.owner)]);
});

test("ended locks are unwatched together", TIMEOUT, async (t) => {
  const { node, client } = await setUp(t);
  const locks = await acquireMany(t, client, 20, LONG);
  await node.received("LOCK.CHECK", 20);
  await Promise.all(locks.map((lock) => lock.release()));
  const unwatched = () => node.commands("LOCK.UNWATCH").flatMap(([, ...owners]) => owners);
  let count = 0;
  while (unwatched().length < locks.length) await node.received("LOCK.UNWATCH", ++count);
  assert.deepEqual(
    unwatched(),
    locks.map((lock) => lock.owner),
  );
  assert.ok(node.commands("LOCK.UNWATCH").length < 5);
});

test("only one round of checks is in flight", TIMEOUT, async (t) => {
  const advance = skewClock(t);
  const { node, client } = await setUp(t);
  const read = delayed();
  node.script("LOCK.CHECK", () => read.reply);
  const locks = await acquireMany(t, client, 100, LONG);
  advance(250); // all of them are old enough for the first round
  await node.received("LOCK.CHECK", 16);
  await sleep(QUIET_MS);
  const inFlight = node.commands("LOCK.CHECK").length;
  read.send(":0\r\n");
  await Promise.all(locks.map(({ signal }) => once(signal, "abort")));
  assert.equal(inFlight, 16);
});

test("connection that is never idle does not starve watches", TIMEOUT, async (t) => {
  const { node, client } = await setUp(t);
  // Each reply is held back until another acquire has arrived.
  let previous = delayed();
  node.script("LOCK.CHECK", ":0\r\n");
  const { signal } = await client.acquire("long", LONG);
  node.script("LOCK.ACQUIRE", () => {
    previous.send(GRANTED);
    previous = delayed();
    return previous.reply;
  });
  const cycles: Promise<unknown>[] = [];
  const busy = setInterval(() => cycles.push(client.withLock("short", LONG, () => {})), 5);
  await once(signal, "abort");
  clearInterval(busy);
  node.script("LOCK.ACQUIRE", GRANTED);
  previous.send(GRANTED);
  await Promise.all(cycles);
  assert.equal(signal.reason.name, "LockLostError");
});

test("lock whose watch is postponed is renewed early, which detects its loss", TIMEOUT, async (t) => {
  const advance = skewClock(t);
  const { node, client } = await setUp(t);
  // Writes take so long that no renewal has slack, and one is always in flight.
  t.mock.getter(Nodes.prototype, "latencyMs", () => LONG.ttlMs);
  t.mock.getter(Connection.prototype, "isIdle", () => false);
  node.script("LOCK.RENEW", "-NOTHELD the lock is not held\r\n");
  const { signal } = await client.acquire("long", LONG);
  advance(5_000);
  await once(signal, "abort");
  assert.deepEqual([node.commands("LOCK.RENEW").length, node.commands("LOCK.WATCH").length], [1, 0]);
});

test("after a slow write, an idle connection gets watches but no reads", TIMEOUT, async (t) => {
  const advance = skewClock(t);
  const { node, client } = await setUp(t);
  const lock = await client.acquire("a", { ttlMs: 60_000 });
  node.script("LOCK.ACQUIRE", () => {
    advance(10_000);
    return GRANTED;
  });
  const other = await client.acquire("b", LONG);
  await node.received("LOCK.WATCH");
  await sleep(QUIET_MS);
  const checks = node.commands("LOCK.CHECK").length;
  await other.release(); // this write is fast again
  await node.received("LOCK.CHECK");
  await lock.release();
  assert.equal(checks, 0);
});

test("check for the leader is not sent between slow writes", TIMEOUT, async (t) => {
  const advance = skewClock(t);
  const [node, other] = await Promise.all([FakeNode.start(t), FakeNode.start(t)]);
  node.script("HELLO", "%1\r\n+role\r\n+master\r\n");
  const client = new Client([node.url, other.url], { preferLeader: true });
  const lock = await client.acquire("a", { ttlMs: 60_000 });
  await node.received("LOCK.CHECK");
  const hellos = node.commands("HELLO").length;
  const commits = [delayed(), delayed()];
  node.script(
    "LOCK.ACQUIRE",
    ...commits.map(
      ({ reply }) =>
        () =>
          reply,
    ),
  );
  const [first, second] = ["b", "c"].map((name) => client.acquire(name, LONG));
  await node.received("LOCK.ACQUIRE", 3);
  advance(10_000);
  commits[0]?.send(GRANTED);
  const released = (await first)?.release();
  await node.received("LOCK.RELEASE");
  const early = node.commands("HELLO").length;
  commits[1]?.send(GRANTED);
  await Promise.all([released, (await second)?.release(), lock.release()]);
  await node.received("HELLO", hellos + 1);
  assert.equal(early, hellos);
});
