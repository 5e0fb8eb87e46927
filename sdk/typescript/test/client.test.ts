import assert from "node:assert/strict";
import { execFile } from "node:child_process";
import { getEventListeners, once } from "node:events";
import { performance } from "node:perf_hooks";
import { type TestContext, test } from "node:test";
import { Client, type Lock, LockLostError } from "../src/index.js";
import { FakeNode, GRANTED, hangUp, map, OK, option, rejection, setUp, TOKEN } from "./fake-node.js";

const LONG = { ttlMs: 600_000 };
/** Renewed after a second, which leaves two more for a slow machine. */
const SHORT = { ttlMs: 3_000 };

/** Return a function that moves the client's clock forward without running its timers. */
function controlClock(t: TestContext): (ms: number) => void {
  let time = performance.now();
  t.mock.method(performance, "now", () => time);
  return (ms) => {
    time += ms;
  };
}

const aborted = async ({ signal }: Lock) => signal.aborted || once(signal, "abort");

// --- acquiring

test("uncontended cycles send two commands each on one connection", async (t) => {
  const { node, client } = await setUp(t);
  controlClock(t);
  const { signal } = new AbortController();
  const tokens = await Promise.all(
    ["a", "b"].map((name) => client.withLock(name, { signal }, (l) => l.token)),
  );
  assert.deepEqual(tokens, [TOKEN, TOKEN]);
  const names = node.commands("LOCK.").map(([name]) => name);
  assert.deepEqual(names.sort(), ["LOCK.ACQUIRE", "LOCK.ACQUIRE", "LOCK.RELEASE", "LOCK.RELEASE"]);
  assert.equal(new Set(node.commands("LOCK.ACQUIRE").map((each) => each[2])).size, 2, "owners differ");
  assert.equal(node.sockets.length, 1);
  assert.equal(getEventListeners(signal, "abort").length, 0);
});

test("options become arguments of LOCK.ACQUIRE", async (t) => {
  const { node, client } = await setUp(t);
  node.script("LOCK.ACQUIRE", map({ status: "granted", version: 1, slot: 0 }));
  const options = { limit: 3, slot: true, priority: -1, delayMs: 5, atLeastMs: 6, metadata: { job: "x" } };
  await client.withLock("a", options, () => {});
  const words = (await node.received("LOCK.ACQUIRE")).slice(3).join(" ");
  assert.equal(words, "TTL 30000 REQUEST 1 LIMIT 3 SLOT PRIORITY -1 DELAY 5 ATLEAST 6 META 1 job x");
});

test("held lock gives null from tryAcquire, and the holder after a wait", async (t) => {
  const { node, client } = await setUp(t);
  node.script("LOCK.ACQUIRE", rejection("held"), rejection("held"), rejection("timeout"));
  assert.equal(await client.tryAcquire("a"), null);
  const expected = { name: "LockHeldError", lockName: "a", holder: "rival", retryAfterMs: 40 };
  await assert.rejects(client.acquire("a", { waitMs: 60_000 }), expected);
  assert.deepEqual(node.commands("LOCK.CANCEL"), []);
});

test("interrupted wait resumes with the same request ID", async (t) => {
  const { node, client } = await setUp(t);
  node.script("LOCK.ACQUIRE", rejection("held"), hangUp, "-INDOUBT x\r\n", GRANTED);
  await client.withLock("a", LONG, () => {});
  const ids = node.commands("LOCK.ACQUIRE").map((each) => option(each, "REQUEST"));
  assert.deepEqual(ids, ["1", "2", "2", "2"]);
});

test("full queue is retried after the delay that the server advises", async (t) => {
  const { node, client } = await setUp(t);
  node.script("LOCK.ACQUIRE", rejection("held", 500), "-QUEUEFULL x\r\n", GRANTED);
  const startedAt = performance.now();
  await client.withLock("a", LONG, () => assert.ok(performance.now() - startedAt >= 490));
});

test("attempt after a lost grant has a new owner, which no late command can name", async (t) => {
  const { node, client } = await setUp(t);
  node.script("LOCK.ACQUIRE", map({ status: "lost", version: 1 }), GRANTED);
  const owner = await client.withLock("a", LONG, (lock) => lock.owner);
  const [first, second] = node.commands("LOCK.ACQUIRE").map((each) => each[2]);
  assert.notEqual(first, owner);
  assert.equal(second, owner);
});

test("request that is in doubt is canceled, although its retry found the queue full", async (t) => {
  const { node, client } = await setUp(t);
  node.script("LOCK.ACQUIRE", rejection("held"), hangUp, "-QUEUEFULL x\r\n", GRANTED);
  await client.withLock("a", LONG, () => {});
  const [, , owner] = await node.received("LOCK.ACQUIRE", 2);
  assert.deepEqual(node.commands("LOCK.CANCEL"), [["LOCK.CANCEL", "a", owner, "REQUEST", "2"]]);
});

test("old grant that has ended is never returned", async (t) => {
  const { node, client } = await setUp(t);
  const advance = controlClock(t);
  const late = () => {
    advance(100_000);
    return map({ status: "granted", version: 1 });
  };
  node.script("LOCK.ACQUIRE", late, map({ status: "lost", version: 2 }), GRANTED);
  node.script("LOCK.RENEW", "-NOTHELD x\r\n");
  assert.equal(await client.withLock("a", LONG, (lock) => lock.token), TOKEN);
});

// --- failures

test("node errors move the command to the next node", async (t) => {
  const [full, leaderless, follower, leader] = await Promise.all([1, 2, 3, 4].map(() => FakeNode.start(t)));
  assert.ok(full && leaderless && follower && leader);
  full.script("HELLO", "-ERR max number of clients reached\r\n");
  leaderless.script("LOCK.ACQUIRE", "-CLUSTERDOWN x\r\n");
  follower.script("LOCK.ACQUIRE", `-MOVED 7 ${new URL(leader.url).host}\r\n`);
  await new Client([full.url, leaderless.url, follower.url]).withLock("a", LONG, () => {});
  assert.equal(leader.commands("LOCK.RELEASE").length, 1);
});

test("outage ends with UnavailableError and its cause", async (t) => {
  const { node, client } = await setUp(t, { retryTimeoutMs: 100 });
  node.script("LOCK.ACQUIRE", "-NOQUORUM x\r\n");
  await assert.rejects(client.acquire("a"), { name: "UnavailableError", message: /NOQUORUM/ });
  assert.deepEqual(node.commands("LOCK.CANCEL"), []);
});

test("failed handshake sends no lock command", async (t) => {
  const node = await FakeNode.start(t);
  node.script("SELECT", "-NOPERM x\r\n");
  await assert.rejects(new Client(`${node.url}/2`).acquire("a"), { name: "ServerError", code: "NOPERM" });
  assert.deepEqual(node.commands("LOCK."), []);
});

test("client name is set with HELLO, which needs no permission", async (t) => {
  const { node, client } = await setUp(t, { name: "billing" });
  await client.withLock("a", () => {});
  assert.deepEqual(await node.received("HELLO"), ["HELLO", "3", "SETNAME", "billing", "ASYNCWAIT"]);
});

test("unsupported server gets no acquire", async (t) => {
  for (const hello of ["-ERR Syntax error\r\n", map({ server: "redis" })]) {
    const { node, client } = await setUp(t);
    node.script("HELLO", hello);
    await assert.rejects(client.acquire("a"), { code: "ERR", message: /0\.12\.0 or later/ });
    assert.deepEqual(node.commands("LOCK."), []);
  }
});

test("malformed reply does not grant", async (t) => {
  const grant = map({ status: "granted", version: 7, slot: 1 });
  for (const reply of ["_\r\n", "+OK\r\n", GRANTED, map({ status: "granted", slot: 1 })]) {
    const { node, client } = await setUp(t);
    node.script("LOCK.ACQUIRE", reply, rejection("held"), reply, grant);
    const got = await client.withLock("a", { ...LONG, limit: 2, slot: true }, (l) => [l.token, l.slot]);
    assert.deepEqual(got, [7, 1]);
  }
});

test("malformed reply does not renew", async (t) => {
  const advance = controlClock(t);
  const oldGrant = () => {
    advance(LONG.ttlMs / 2);
    return map({ status: "granted", version: 1 });
  };
  for (const reply of ["_\r\n", "+OK\r\n", OK, map({}), map({ version: 7 })]) {
    const { node, client } = await setUp(t);
    node.script("LOCK.ACQUIRE", oldGrant, GRANTED);
    node.script("LOCK.RENEW", reply, "-NOTHELD x\r\n");
    assert.equal(await client.withLock("a", LONG, (lock) => lock.token), TOKEN);
  }
});

// --- canceling

async function abortWait(node: FakeNode, client: Client): Promise<string> {
  node.script("LOCK.ACQUIRE", rejection("held"), null);
  const controller = new AbortController();
  const acquiring = client.acquire("a", { signal: controller.signal });
  const [, , owner] = await node.received("LOCK.ACQUIRE", 2);
  controller.abort("enough");
  await assert.rejects(acquiring, (reason) => reason === "enough");
  return owner as string;
}

test("aborted signal prevents the acquire", async (t) => {
  const { node, client } = await setUp(t);
  await assert.rejects(client.acquire("a", { signal: AbortSignal.abort() }), { name: "AbortError" });
  assert.deepEqual(node.commands("LOCK."), []);
});

test("cancellation is retried in the background until a node replies", async (t) => {
  const { node, client } = await setUp(t);
  node.script("LOCK.CANCEL", "-CLUSTERDOWN x\r\n");
  const owner = await abortWait(node, client);
  node.script("LOCK.CANCEL", "-CLUSTERDOWN x\r\n", OK);
  const retry = await node.received("LOCK.CANCEL", node.commands("LOCK.CANCEL").length + 2);
  assert.deepEqual(retry, ["LOCK.CANCEL", "a", owner, "REQUEST", "2"]);
});

test("close stops the work, but renews the lock until the work returns", async (t) => {
  const { node, client } = await setUp(t);
  let closing: Promise<void> | undefined;
  await client.withLock("a", SHORT, async (lock) => {
    closing = client.close();
    assert.equal(lock.signal.reason.name, "ClientClosedError");
    await node.received("LOCK.RENEW", 2);
    lock.throwIfLost();
  });
  await closing;
  assert.equal(node.commands("LOCK.RELEASE").length, 1);
  await assert.rejects(client.tryAcquire("a"), { name: "ClientClosedError" });
});

/** Run a program that forgets its lock, and return its output. */
function closeWithoutRelease(node: FakeNode, before = ""): Promise<{ stdout: string; stderr: string }> {
  const script = `
    const client = new (require(${JSON.stringify(require.resolve("../src/index.js"))}).Client)("${node.url}");
    (async () => {
      try {
        const lock = await client.acquire("forgotten", { ttlMs: 3000 });
        ${before}
        throw new Error("the work failed");
      } finally {
        await client.close();
      }
    })();`;
  return new Promise((resolve) => {
    execFile(process.execPath, ["--eval", script], { timeout: 60_000 }, (_, stdout, stderr) =>
      resolve({ stdout, stderr }),
    );
  });
}

test("close with a forgotten lock shows the error, and does not release the lock", async (t) => {
  const node = await FakeNode.start(t);
  const { stderr } = await closeWithoutRelease(node);
  assert.match(stderr, /Error: the work failed/);
  assert.match(stderr, /ResplockWarning: .*never released: "forgotten"/);
  assert.deepEqual(node.commands("LOCK.RELEASE"), []);
});

test("close warns of a lock whose work keeps running, and renews it until its release", async (t) => {
  const node = await FakeNode.start(t);
  const work = `
    const timer = setInterval(() => {}, 100);
    process.once("warning", () => {
      lock.throwIfLost();
      clearInterval(timer);
      lock.release().then(() => console.log("released"));
    });`;
  const { stdout, stderr } = await closeWithoutRelease(node, work);
  assert.match(stderr, /ResplockWarning: .*is waiting for .*"forgotten".*Error: the work failed/s);
  assert.equal(stdout, "released\n");
});

// --- holding and releasing

test("deadline counts from the first send, less the margin", async (t) => {
  const { node, client } = await setUp(t);
  const advance = controlClock(t);
  const slowFailure = () => {
    advance(1_000);
    return "-INDOUBT x\r\n";
  };
  node.script("LOCK.ACQUIRE", slowFailure, GRANTED);
  const lock = await client.acquire("a", { ttlMs: 100_000 });
  advance(96_990);
  lock.throwIfLost();
  advance(10);
  assert.throws(() => lock.throwIfLost(), LockLostError);
  assert.ok(lock.signal.aborted);
  await assert.rejects(lock.release(), LockLostError);
});

test("release of a lost lock is retried on a new connection", async (t) => {
  const { node, client } = await setUp(t);
  const advance = controlClock(t);
  node.script("LOCK.RELEASE", hangUp, "-NOTOWNER x\r\n");
  const lock = await client.acquire("a", LONG);
  advance(LONG.ttlMs);
  assert.throws(() => lock.throwIfLost(), LockLostError);
  await assert.rejects(lock.release(), LockLostError);
  assert.equal(node.commands("LOCK.RELEASE").length, 2);
});

test("silent node makes the signal fire", async (t) => {
  const { node, client } = await setUp(t);
  node.script("LOCK.RENEW", null);
  const lock = await client.acquire("a", SHORT);
  await aborted(lock);
  assert.match(lock.signal.reason.message, /not renewed in time/);
});

test("rejected renewal takes precedence over the work's error", async (t) => {
  const { node, client } = await setUp(t);
  node.script("LOCK.RENEW", "-OOM x\r\n", "-NOTOWNER x\r\n");
  const work = async (lock: Lock) => {
    await aborted(lock);
    throw "stopped";
  };
  const expected = { name: "LockLostError", message: /NOTOWNER/, suppressed: "stopped" };
  await assert.rejects(client.withLock("a", SHORT, work), expected);
});

test("push marks the lock lost only if its token matches", async (t) => {
  const { node, client } = await setUp(t);
  const push = (owner: unknown, token: number, reason: string) =>
    `>7\r\n+lock\r\n+broken\r\n:0\r\n+a\r\n+${owner}\r\n:${token}\r\n+${reason}\r\n`;
  node.script("LOCK.WATCH", ([, owner]) => OK + push(owner, 1, "stale") + push(owner, TOKEN, "current"));
  const lock = await client.acquire("a", LONG);
  await aborted(lock);
  assert.match(lock.signal.reason.message, /broken \(current\)/);
});

test("loss before the watch is found by LOCK.CHECK", async (t) => {
  const { node, client } = await setUp(t);
  node.script("LOCK.CHECK", ":0\r\n");
  await assert.rejects(client.withLock("a", LONG, aborted), LockLostError);
});

test("missing lock at release is a loss, unless an earlier release is in doubt", async (t) => {
  const { node, client } = await setUp(t);
  node.script("LOCK.RELEASE", hangUp, "-NOTHELD x\r\n");
  await client.withLock("a", () => {});
  node.script("LOCK.RELEASE", "-CLUSTERDOWN x\r\n", "-NOTHELD x\r\n");
  await assert.rejects(
    client.withLock("a", () => {}),
    LockLostError,
  );
});

test("failed work releases the lock and keeps its error", async (t) => {
  const { node, client } = await setUp(t);
  node.script("LOCK.RELEASE", "-NOPERM x\r\n");
  await assert.rejects(
    client.withLock("a", () => assert.fail("the work failed")),
    /the work failed/,
  );
  assert.equal(node.commands("LOCK.RELEASE").length, 1);
});

test("released lock is released once, and fails the loss check", async (t) => {
  const { node, client } = await setUp(t);
  const lock = await client.acquire("a");
  await Promise.all([lock.release(), lock[Symbol.asyncDispose]()]);
  assert.equal(node.commands("LOCK.RELEASE").length, 1);
  assert.throws(() => lock.throwIfLost(), /it was released/);
  assert.equal(lock.signal.reason.name, "AbortError");
});

test("signal stops leftover work before the release is sent", async (t) => {
  const { node, client } = await setUp(t);
  const events: string[] = [];
  node.script("LOCK.RELEASE", () => {
    events.push("released");
    return OK;
  });
  const copy = (signal: AbortSignal) => once(signal, "abort").then(() => events.push("stopped"));
  const work = ({ signal }: Lock) => Promise.all([copy(signal), Promise.reject(new Error("failed"))]);
  await assert.rejects(client.withLock("a", work), /failed/);
  assert.deepEqual(events, ["stopped", "released"]);
});

test("abort listener that releases the lock sends no second release", async (t) => {
  const { node, client } = await setUp(t);
  const lock = await client.acquire("a");
  lock.signal.addEventListener("abort", () => void lock.release());
  await lock.release();
  assert.equal(node.commands("LOCK.RELEASE").length, 1);
});

test("await using throws a loss exactly once", async (t) => {
  const { client } = await setUp(t);
  const advance = controlClock(t);
  for (const checks of [false, true]) {
    const scope = async () => {
      await using lock = await client.acquire("a");
      advance(30_000);
      if (checks) lock.throwIfLost();
    };
    await assert.rejects(scope, LockLostError);
  }
});
