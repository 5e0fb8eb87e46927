/** Time limits and releases while no node is available. */

import assert from "node:assert/strict";
import { execFile } from "node:child_process";
import { type TestContext, test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { promisify } from "node:util";
import { Client } from "../src/index.js";
import { FakeNode, hangUp, OK, rejection, setUp, skewClock, TOKEN } from "./fake-node.js";

const LONG = { ttlMs: 600_000 };
const NO_QUORUM = "-NOQUORUM x\r\n";
const UNAVAILABLE = { name: "UnavailableError" };
/** Longer than the delay between background retries. */
const QUIET_MS = 1_500;

test("dials of impatient calls do not extend the retry timeout", { timeout: 25_000 }, async (t) => {
  const { node, client } = await setUp(t, { retryTimeoutMs: 3_000 });
  const lock = await client.acquire("held", LONG);
  node.isHung = true;
  const impatient = setInterval(() => client.acquire("b", { waitMs: 1 }).catch(() => {}), 300);
  t.after(() => clearInterval(impatient));
  await sleep(1_000);
  const calls = [client.tryAcquire("a"), client.acquire("a"), lock.release()];
  await Promise.all(calls.map((call) => assert.rejects(call, { ...UNAVAILABLE, message: /no reply/ })));
  await client.close();
});

test("retry timeout of a waiter counts from the loss of its connection", { timeout: 20_000 }, async (t) => {
  const advance = skewClock(t);
  const { node, client } = await setUp(t);
  node.script("LOCK.ACQUIRE", rejection("held"), null);
  const outcome = assert.rejects(client.acquire("a"), UNAVAILABLE);
  await node.received("LOCK.ACQUIRE", 2);
  let handshakes = 0;
  node.script("HELLO", (command, socket) => {
    if (!command.includes("ASYNCWAIT")) return OK;
    handshakes++;
    advance(11_000); // this attempt uses up the retry timeout
    return hangUp(command, socket);
  });
  advance(3_000);
  node.sockets.at(-1)?.destroy();
  await outcome;
  assert.equal(handshakes, 1);
  await client.close();
});

test("release of a lost lock tries every silent node within one second", async (t) => {
  const nodes = await Promise.all([1, 2, 3, 4].map(() => FakeNode.start(t)));
  const client = new Client(nodes.map((node) => node.url));
  t.after(() => client.close());
  const lock = await client.acquire("a", { ...LONG, maxHoldMs: 1 });
  await sleep(5);
  for (const node of nodes) node.isHung = true;
  const startedAt = performance.now();
  await assert.rejects(lock.release(), { name: "LockLostError" });
  assert.ok(performance.now() - startedAt < 3_000, "each node had a second of its own");
  assert.ok(nodes.every((node) => node.sockets.length > 0));
});

async function failRelease(t: TestContext) {
  const { node, client } = await setUp(t, { retryTimeoutMs: 0 });
  t.after(() => client.close());
  node.script("LOCK.RELEASE", NO_QUORUM);
  const lock = await client.acquire("a", LONG);
  await assert.rejects(lock.release(), UNAVAILABLE);
  return { node, client, lock };
}

async function expectNoFurtherRelease(node: FakeNode): Promise<void> {
  await sleep(QUIET_MS); // one may be in progress
  const count = node.commands("LOCK.RELEASE").length;
  await sleep(QUIET_MS);
  assert.equal(node.commands("LOCK.RELEASE").length, count);
}

test("failed release", { concurrency: true, timeout: 20_000 }, async (t) => {
  await Promise.all([
    t.test("is reported once, and retried until a node replies", async (t) => {
      const { node, lock } = await failRelease(t);
      await lock.release();
      await lock[Symbol.asyncDispose]();
      node.script("LOCK.RELEASE", NO_QUORUM, OK);
      const last = await node.received("LOCK.RELEASE", node.commands("LOCK.RELEASE").length + 2);
      assert.deepEqual(last, ["LOCK.RELEASE", "a", lock.owner, "VERSION", `${TOKEN}`]);
      await expectNoFurtherRelease(node);
    }),
    t.test("is retried after the maximum hold time", async (t) => {
      const { node, client } = await setUp(t, { retryTimeoutMs: 0 });
      node.script("LOCK.RELEASE", NO_QUORUM, OK);
      const lock = await client.acquire("a", { ...LONG, maxHoldMs: 1 });
      await sleep(5);
      await assert.rejects(lock.release(), /maximum hold time/);
      await assert.rejects(lock.release(), /maximum hold time/);
      await node.received("LOCK.RELEASE", 2);
    }),
    t.test("is not retried after close", async (t) => {
      const { node, client } = await failRelease(t);
      await client.close();
      await expectNoFurtherRelease(node);
    }),
    t.test("does not keep the process alive", async (t) => {
      const node = await FakeNode.start(t);
      node.script("LOCK.RELEASE", NO_QUORUM, null);
      const script = `
        const { Client } = require(${JSON.stringify(require.resolve("../src/index.js"))});
        new Client("${node.url}", { retryTimeoutMs: 0 }).withLock("a", () => {}).catch((error) => {
          const timers = () => process.getActiveResourcesInfo().filter((each) => each === "Timeout");
          setImmediate(() => console.log(error.name, timers()));
        });`;
      const { stdout } = await promisify(execFile)(process.execPath, ["--eval", script], { timeout: 15_000 });
      assert.equal(stdout, "UnavailableError []\n");
    }),
  ]);
});

test("failed release is not retried after the lock's deadline", { timeout: 20_000 }, async (t) => {
  const advance = skewClock(t);
  const { node } = await failRelease(t);
  await node.received("LOCK.RELEASE", 2);
  advance(LONG.ttlMs);
  await expectNoFurtherRelease(node);
});
