import assert from "node:assert/strict";
import os from "node:os";
import { test } from "node:test";
import { setUp } from "./fake-node.js";

const HOUR_MS = 3_600_000;

test("suspend past the TTL loses the lock, but a step of the wall clock does not", async (t) => {
  const [wall, uptime] = [Date.now, os.uptime];
  let [wallMs, uptimeMs] = [0, 0];
  t.mock.method(Date, "now", () => wall() + wallMs);
  const reads = t.mock.method(os, "uptime", () => uptime() + uptimeMs / 1_000).mock;
  const advance = (byWallMs: number, byUptimeMs: number) => {
    [wallMs, uptimeMs] = [wallMs + byWallMs, uptimeMs + byUptimeMs];
  };
  const { client } = await setUp(t);
  const lock = await client.acquire("a", { ttlMs: HOUR_MS });
  for (const stepMs of [48 * HOUR_MS, -96 * HOUR_MS]) {
    advance(stepMs, 0);
    lock.throwIfLost();
  }
  advance(60_000, 60_000);
  reads.resetCalls();
  for (let i = 0; i < 100; i++) lock.throwIfLost();
  assert.equal(reads.callCount(), 1);
  advance(HOUR_MS, HOUR_MS);
  assert.throws(() => lock.throwIfLost(), { name: "LockLostError" });
  await client.withLock("later", (later) => later.throwIfLost());
});
