import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import dns from "node:dns";
import { once } from "node:events";
import type { LookupFunction } from "node:net";
import { type TestContext, test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { Client, type ClientOptions, LockLostError } from "../src/index.js";
import { farthestMs } from "../src/leader-search.js";
import { startBlackHole } from "./black-hole.js";
import { delayed, FakeNode, GRANTED, hangUp, map, rejection, skewClock } from "./fake-node.js";

const LONG = { ttlMs: 6_000_000 };
const LEADER = map({ role: "master" });
const FOLLOWER = map({ role: "replica" });
/** Longer than a check takes to open its next probe. */
const QUIET_MS = 150;

async function startNode(
  t: TestContext,
  hello: Parameters<FakeNode["script"]>[1],
  ip?: string,
  port?: number,
) {
  const node = await FakeNode.start(t, ip, port);
  node.script("HELLO", hello);
  return node;
}

/** Start a follower whose round trip is so long that no load makes the leader seem farther. */
async function startFarFollower(t: TestContext) {
  const node = await startNode(t, () => sleep(50, FOLLOWER));
  node.script("LOCK.ACQUIRE", () => sleep(50, GRANTED));
  for (const name of ["LOCK.RELEASE", "LOCK.WATCH", "LOCK.CHECK"])
    node.script(name, () => sleep(50, ":1\r\n"));
  return node;
}

function clientOf(nodes: { url: string }[], options: ClientOptions = {}) {
  const warnings: string[] = [];
  const logger = { warn: (line: string) => warnings.push(line) };
  const urls = nodes.map(({ url }) => url);
  const client = new Client(urls, { preferLeader: true, logger, ...options });
  return { client, warnings, cycle: () => client.withLock("a", LONG, () => {}) };
}

const openCount = (node: FakeNode) => node.sockets.filter((socket) => !socket.destroyed).length;

async function until(condition: () => boolean): Promise<void> {
  for (const deadline = Date.now() + 10_000; !condition(); await sleep(5)) {
    assert.ok(Date.now() < deadline, `timed out: ${condition}`);
  }
}

test("move lets a command in flight finish on the old connection", async (t) => {
  const first = await startFarFollower(t);
  const second = await startNode(t, FOLLOWER);
  const lastSample = delayed();
  const leader = await startNode(t, LEADER);
  leader.script("HELLO", LEADER, LEADER, LEADER, () => lastSample.reply);
  const { client, warnings, cycle } = clientOf([first, second, leader]);
  await cycle();
  const grant = delayed();
  first.script("LOCK.ACQUIRE", () => grant.reply);
  const inFlight = client.acquire("in flight", LONG);
  await Promise.all([first.received("LOCK.ACQUIRE", 2), leader.received("HELLO", 4)]);
  lastSample.send(LEADER);
  await sleep(QUIET_MS);
  await cycle();
  grant.send(GRANTED);
  await (await inFlight).release();
  assert.deepEqual([leader.commands("LOCK.ACQUIRE").length, leader.commands("LOCK.RELEASE").length], [1, 2]);
  await until(() => openCount(first) + openCount(second) === 0);
  assert.deepEqual([leader.sockets.length, warnings], [1, []]);
});

test("lock is still watched after a move", async (t) => {
  const advance = skewClock(t);
  const follower = await startFarFollower(t);
  const next = await startNode(t, FOLLOWER);
  const { client, cycle } = clientOf([follower, next]);
  const lock = await client.acquire("held", LONG);
  await follower.received("LOCK.CHECK");
  await until(() => next.sockets.length === 1 && openCount(next) === 0);
  next.script("HELLO", LEADER);
  next.script("LOCK.CHECK", ":0\r\n");
  advance(8_000);
  await cycle();
  await until(() => lock.signal.aborted);
  await assert.rejects(lock.release(), LockLostError);
});

test("no check without the option, or with one address", async (t) => {
  const [follower, alone] = [await startNode(t, FOLLOWER), await startNode(t, FOLLOWER)];
  await clientOf([follower, alone], { preferLeader: undefined }).cycle();
  await clientOf([alone]).cycle();
  assert.deepEqual([follower.commands("HELLO").length, alone.commands("HELLO").length], [1, 1]);
});

test("client on the leader checks every 2 to 4 seconds, and does not probe", async (t) => {
  const advance = skewClock(t);
  const [leader, other] = [await startNode(t, LEADER), await startNode(t, FOLLOWER)];
  const { cycle } = clientOf([leader, other]);
  for (const [elapsedMs, hellos] of [
    [0, 2],
    [1_000, 2],
    [3_000, 3],
    [4_000, 4],
  ] as const) {
    advance(elapsedMs);
    await cycle();
    assert.equal(leader.commands("HELLO").length, hellos);
  }
  assert.equal(other.sockets.length, 0);
});

for (const [name, hello] of Object.entries({
  farther: () => sleep(200, LEADER),
  hung: null,
  closed: hangUp,
  "wrong login": "-WRONGPASS no\r\n",
  full: "-ERR max number of clients reached\r\n",
})) {
  test(`unusable leader only causes a backoff: ${name}`, async (t) => {
    const advance = skewClock(t);
    t.mock.method(Math, "random", () => 0);
    const [follower, leader] = [await startNode(t, FOLLOWER), await startNode(t, hello)];
    const { warnings, cycle } = clientOf([follower, leader]);
    await cycle();
    await until(() => leader.sockets.length === 1 && openCount(leader) === 0);
    await sleep(QUIET_MS);
    advance(2_000);
    await cycle();
    assert.equal(follower.commands("HELLO").length, 2);
    advance(2_000);
    await cycle();
    assert.equal(follower.commands("HELLO").length, 3);
    assert.deepEqual([follower.sockets.length, leader.commands("LOCK"), warnings], [1, [], []]);
  });
}

test("leader is farther beyond twice the round trip plus 1 ms", () => {
  assert.equal(farthestMs({ roundTripMs: 5 }), 11);
});

for (const reason of ["wait", "close"]) {
  test(`${reason} aborts the probe, and the rest of the check`, async (t) => {
    const nodes = [
      await startNode(t, FOLLOWER),
      await startNode(t, null),
      await startNode(t, LEADER),
    ] as const;
    const [follower, hung, leader] = nodes;
    const { client, cycle } = clientOf([...nodes]);
    await cycle();
    await hung.received("HELLO");
    follower.script("LOCK.ACQUIRE", rejection("held"), GRANTED);
    await (reason === "wait" ? cycle() : client.close());
    await sleep(QUIET_MS);
    assert.deepEqual([openCount(hung), leader.sockets.length], [0, 0]);
  });
}

test("leader is found among the addresses of a name", { skip: process.platform !== "linux" }, async (t) => {
  const follower = await startFarFollower(t);
  const port = Number(new URL(follower.url).port);
  const leader = await startNode(t, LEADER, "127.0.0.3", port);
  const found = [1, 2, 3].map((n) => ({ address: `127.0.0.${n}`, family: 4 }));
  const lookup: LookupFunction = (name, _, callback) =>
    name === "locks.test" ? callback(null, found) : callback(new Error("unknown host"), []);
  t.mock.method(dns, "lookup", lookup);
  const { cycle } = clientOf([{ url: `redis://locks.test:${port}` }]);
  await cycle();
  await until(() => openCount(follower) === 0);
  await cycle();
  assert.deepEqual([leader.commands("LOCK.ACQUIRE").length, follower.sockets.length], [1, 1]);
});

for (const kind of ["hung", "unreachable"]) {
  test(`probe of a node that is ${kind} does not keep the process alive`, async (t) => {
    const follower = await startNode(t, FOLLOWER);
    const other = kind === "hung" ? await startNode(t, null) : await startBlackHole(t);
    const program = `
      const { Client } = require(${JSON.stringify(require.resolve("../src/index.js"))});
      const client = new Client(process.argv.slice(1), { preferLeader: true });
      client.withLock("a", () => new Promise((resolve) => setTimeout(resolve, 60))).then(() => {
        const doneAt = Date.now();
        process.on("exit", () => require("node:fs").writeSync(1, String(Date.now() - doneAt)));
      });`;
    const child = spawn(process.execPath, ["-e", program, follower.url, other.url]);
    t.after(() => child.kill());
    const lingeredMs = Number(await once(child.stdout, "data"));
    assert.ok(lingeredMs < 1_000, `the process exited after ${lingeredMs} ms`);
  });
}
