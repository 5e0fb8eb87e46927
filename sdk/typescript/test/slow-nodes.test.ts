import assert from "node:assert/strict";
import { test } from "node:test";
import { Client } from "../src/index.js";
import { delayed, FakeNode, GRANTED, map, RENEWED, setUp, skewClock } from "./fake-node.js";

const LONG = { ttlMs: 600_000 };

test("late reply to a renewal counts, from the time that it was sent", async (t) => {
  const { node, client } = await setUp(t);
  const advance = skewClock(t);
  const late = delayed();
  node.script("LOCK.RENEW", () => late.reply, null);
  const lock = await client.acquire("a", { ttlMs: 9_000 });
  await node.received("LOCK.RENEW", 2); // at 3 s, and on a second connection at 4.5 s
  const closed = new Promise((resolve) => node.sockets[0]?.on("close", resolve));
  late.send(RENEWED);
  await closed;
  advance(4_500); // past the grant's deadline
  lock.throwIfLost();
  advance(3_000); // past the first copy's deadline, but not the second's
  assert.throws(() => lock.throwIfLost(), { name: "LockLostError" });
});

test("missing lock is no loss while another copy of the release is outstanding", async (t) => {
  const { node, client } = await setUp(t);
  node.script("LOCK.RELEASE", null, "-NOTHELD x\r\n");
  await client.withLock("a", LONG, () => {});
  assert.equal(node.commands("LOCK.RELEASE").length, 2);
});

test("acquire that is rejected while another copy is outstanding is canceled", async (t) => {
  const { node, client } = await setUp(t);
  node.script("LOCK.ACQUIRE", null, "-OOM x\r\n");
  await assert.rejects(client.acquire("a"), { code: "OOM" });
  await node.received("LOCK.CANCEL");
});

test("every node is tried within the wait limit", async (t) => {
  const nodes = await Promise.all([1, 2, 3].map(() => FakeNode.start(t)));
  for (const node of nodes.slice(0, 2)) node.isHung = true;
  const client = new Client(nodes.map((node) => node.url));
  await client.withLock("a", { ...LONG, waitMs: 1_900 }, () => {});
  assert.equal(nodes[2]?.commands("LOCK.RELEASE").length, 1);
});

test("wait that gets no reply ends after its limit, and is canceled", async (t) => {
  const { node, client } = await setUp(t);
  node.script("LOCK.ACQUIRE", (command) => (command.includes("WAIT") ? null : map({ status: "held" })));
  await assert.rejects(client.acquire("a", { waitMs: 1_000 }), /UnavailableError|LockHeldError/);
  assert.equal(
    node.commands("LOCK.CANCEL").length,
    node.commands("LOCK.ACQUIRE").filter((each) => each.includes("WAIT")).length,
  );
});

test("grants that expire in transit end the call, and name the cause", async (t) => {
  const { node, client } = await setUp(t);
  const expected = { name: "UnavailableError", message: /expired before its reply.*TTL/ };
  node.script("LOCK.ACQUIRE", map({ status: "lost", version: 1 }));
  await assert.rejects(client.tryAcquire("a"), expected);
  assert.equal(node.commands("LOCK.ACQUIRE").length, 3);
  await assert.rejects(client.acquire("a", { waitMs: 200 }), expected);
});

test("grant whose first renewal is answered too late is canceled, and never returned", async (t) => {
  const { node, client } = await setUp(t);
  const advance = skewClock(t);
  const late = (reply: string) => () => {
    advance(LONG.ttlMs);
    return reply;
  };
  node.script("LOCK.ACQUIRE", late(map({ status: "granted", version: 1 })), GRANTED);
  node.script("LOCK.RENEW", late(map({ version: 1 })));
  assert.notEqual(await client.withLock("a", LONG, (lock) => lock.token), 1);
  assert.equal(node.commands("LOCK.CANCEL").length, 1);
});

test("BUSY is retried on the same connection", async (t) => {
  const { node, client } = await setUp(t);
  node.script("LOCK.ACQUIRE", "-BUSY x\r\n", "-BUSY x\r\n", GRANTED);
  await client.withLock("a", LONG, () => {});
  assert.equal(node.sockets.length, 1);
});

test("release overtakes the acquires that are waiting to be sent", async (t) => {
  const { node, client } = await setUp(t);
  const lock = await client.acquire("held", LONG);
  const slow = delayed();
  node.script("LOCK.ACQUIRE", () => slow.reply);
  const others = Array.from({ length: 400 }, (_, n) => client.withLock(`${n}`, LONG, () => {}));
  const released = lock.release();
  await node.received("LOCK.RELEASE");
  assert.ok(node.commands("LOCK.").findIndex(([name]) => name === "LOCK.RELEASE") <= 1 + 256);
  slow.send(GRANTED);
  await Promise.all([released, ...others]);
});
