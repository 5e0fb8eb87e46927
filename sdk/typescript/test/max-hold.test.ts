import assert from "node:assert/strict";
import { once } from "node:events";
import { test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { GRANTED, rejection, setUp, skewClock, TOKEN } from "./fake-node.js";

const LOSS = { name: "LockLostError", message: /maximum hold time/ };

test("maximum hold time ends renewals, but only the end of the work releases", async (t) => {
  const { node, client } = await setUp(t);
  const outcome = client.withLock("a", { ttlMs: 3_000, maxHoldMs: 1_500 }, async (lock) => {
    await once(lock.signal, "abort");
    assert.throws(() => lock.signal.throwIfAborted(), LOSS);
    await sleep(1_200); // longer than the interval between renewals
    assert.ok(node.commands("LOCK.RENEW").length <= 1);
    assert.deepEqual(node.commands("LOCK.RELEASE"), []);
  });
  await assert.rejects(outcome, LOSS);
  await outcome.catch((loss) => assert.ifError(loss.suppressed));
  assert.deepEqual(node.commands("LOCK.RELEASE")[0]?.slice(3), ["VERSION", `${TOKEN}`]);
  assert.deepEqual(node.commands("LOCK.ACQUIRE")[0]?.slice(3), ["TTL", "3000", "REQUEST", "1"]);
});

test("maximum hold time is reported while a renewal has no reply", async (t) => {
  const { node, client } = await setUp(t);
  node.script("LOCK.RENEW", null);
  const { signal } = await client.acquire("a", { ttlMs: 3_000, maxHoldMs: 1_200 });
  await once(signal, "abort");
  assert.throws(() => signal.throwIfAborted(), LOSS);
});

test("maximum hold time counts from the grant, and needs no timer", async (t) => {
  const { node, client } = await setUp(t);
  const advance = skewClock(t);
  node.script("LOCK.ACQUIRE", rejection("held"), () => {
    advance(200_000);
    return GRANTED;
  });
  const lock = await client.acquire("a", { ttlMs: 600_000, maxHoldMs: 100_000 });
  advance(50_000);
  lock.throwIfLost();
  advance(50_000);
  assert.throws(() => lock.throwIfLost(), LOSS);
  await assert.rejects(lock.release(), LOSS);
});

test("maximum hold time may exceed the longest timer", async (t) => {
  const { node, client } = await setUp(t);
  await client.withLock("a", { maxHoldMs: 2 ** 32 }, () => node.received("LOCK.CHECK"));
});

test("maximum hold time must be positive", async (t) => {
  const { node, client } = await setUp(t);
  for (const maxHoldMs of [0, -1, Number.NaN, "5" as never]) {
    await assert.rejects(client.tryAcquire("a", { maxHoldMs }), /RangeError: maxHoldMs/);
  }
  assert.deepEqual(node.commands(""), []);
});
