/** Application code that fails, fakes timers, or forgets to close its client. */

import assert from "node:assert/strict";
import { execFileSync, spawn } from "node:child_process";
import { once } from "node:events";
import { closeSync, mkdtempDisposableSync, openSync, stat } from "node:fs";
import { open } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { PassThrough, Readable } from "node:stream";
import { buffer } from "node:stream/consumers";
import { test } from "node:test";
import { setImmediate as nextTurn } from "node:timers/promises";
import { setFlagsFromString } from "node:v8";
import { runInNewContext } from "node:vm";
import { Worker } from "node:worker_threads";
import { createGzip, gunzipSync } from "node:zlib";
import { Client, ServerError, type UnavailableError } from "../src/index.js";
import { Warning } from "../src/log.js";
import { FakeNode, GRANTED, hangUp, RENEWED, rejection, setUp, skewClock } from "./fake-node.js";

setFlagsFromString("--expose-gc");
const collectGarbage = runInNewContext("gc");

const LONG = { ttlMs: 600_000 };
const FAILURES: Record<string, () => Promise<never>> = {
  throw: () => assert.fail("secret"),
  reject: () => Promise.reject("secret"),
  hang: () => new Promise(() => {}),
  "return nothing": () => undefined as never,
};

test("renewal continues after callbacks", { concurrency: true }, async (t) => {
  const cases = Object.entries(FAILURES).map(([name, fail]) =>
    t.test(name, async (t) => {
      const lines: string[] = [];
      let logins = 0;
      const { node, client } = await setUp(t, {
        credentials: () => (++logins === 2 ? fail() : { password: `secret${Math.min(logins, 3)}` }),
        logger: { warn: (line) => lines.push(line) && fail() },
      });
      node.script("LOCK.RENEW", hangUp, RENEWED);
      await client.withLock("a", { ttlMs: 6_000 }, () => node.received("LOCK.RENEW", 3));
      assert.deepEqual((await node.received("HELLO", 2)).slice(2, 5), ["AUTH", "default", "secret3"]);
      assert.match(lines.sort().join(), /failed to renew the lock "a".*failing over from 127/);
    }),
  );
  await Promise.all(cases);
});

test("error of the credentials callback reaches the caller, but not the log", async (t) => {
  const lines: string[] = [];
  const failure = new Error("cannot parse secret");
  const logger = { warn: (line: string) => lines.push(line) };
  const { client } = await setUp(t, {
    credentials: () => Promise.reject(failure),
    logger,
    retryTimeoutMs: 0,
  });
  for (const name of ["a", "b"]) {
    await assert.rejects(client.acquire(name), (error: UnavailableError) => error.cause.cause === failure);
  }
  assert.match(lines.join(), /: the credentials callback failed$/);
});

test("warnings are rate-limited, and omit what the server quotes", async (t) => {
  const advance = skewClock(t);
  const lines: string[] = [];
  const warning = new Warning({ warn: (line) => lines.push(line) });
  for (const elapsedMs of [0, 0, 0, 10_000, 0]) {
    advance(elapsedMs);
    warning.log("failed", new ServerError("ERR unknown command HELLO 3 AUTH app secret"));
  }
  await nextTurn();
  assert.deepEqual(lines, [
    "resplock: failed: ERR",
    "resplock: failed: ERR (2 similar messages were suppressed)",
  ]);
});

test("value that cannot be encoded fails only its own call", async (t) => {
  const { client } = await setUp(t);
  const other = client.withLock("b", LONG, () => "done");
  await assert.rejects(client.acquire("a", { metadata: { job: Object.create(null) } }), TypeError);
  assert.equal(await other, "done");
});

test("redirect to an invalid port is retried on a listed node", async (t) => {
  const { node, client } = await setUp(t);
  node.script("LOCK.ACQUIRE", "-MOVED 1 127.0.0.1:99999\r\n", GRANTED);
  await client.withLock("a", LONG, () => {});
  assert.equal(node.commands("LOCK.ACQUIRE").length, 2);
});

test("fake timers do not stop retries", async (t) => {
  const { node, client } = await setUp(t);
  t.mock.timers.enable();
  node.script("LOCK.ACQUIRE", hangUp, GRANTED);
  await client.withLock("a", LONG, () => {});
  assert.equal(node.commands("LOCK.ACQUIRE").length, 2);
});

test("dropped client disconnects after its last lock", { timeout: 60_000 }, async (t) => {
  const node = await FakeNode.start(t);
  node.script("LOCK.ACQUIRE", rejection("held"), GRANTED);
  await new Client(node.url).acquire("a", LONG).then(async (lock) => {
    await nextTurn();
    collectGarbage();
    await node.received("LOCK.CHECK");
    await lock.release();
  });
  assert.equal(node.sockets.length, 2);
  for (let rounds = 0; node.sockets.some((socket) => !socket.destroyed); rounds++) {
    assert.ok(rounds < 200, "a connection is still open");
    collectGarbage();
    await nextTurn();
  }
});

async function collectAll(): Promise<void> {
  for (let round = 0; round < 3; round++) {
    await nextTurn(); // a weak reference keeps its target until the end of the turn
    collectGarbage();
  }
}

test("held lock keeps its object alive, and a released lock does not", async (t) => {
  const warn = t.mock.method(process, "emitWarning", () => {});
  const { node, client } = await setUp(t);
  const weak = await client.acquire("a", LONG).then((lock) => new WeakRef(lock));
  await node.received("LOCK.CHECK");
  await collectAll();
  await weak.deref()?.release();
  assert.equal(node.commands("LOCK.RELEASE").length, 1);
  await collectAll();
  assert.equal(weak.deref(), undefined);
  assert.equal(warn.mock.callCount(), 0);
  await client.close();
});

test("spy on one lock's prototype sees every kind of release", async (t) => {
  const { client } = await setUp(t);
  const first = await client.acquire("a", LONG);
  const release = t.mock.method(Object.getPrototypeOf(first), "release");
  await first[Symbol.asyncDispose]();
  await client.withLock("b", LONG, (lock) => assert.ok(lock instanceof first.constructor));
  assert.equal(release.mock.callCount(), 2);
  assert.deepEqual(Object.keys(first), ["name", "owner", "token", "slot"]);
});

test("lazy result is rejected before it runs, and stays usable", async (t) => {
  const { node, client } = await setUp(t);
  let runs = 0;
  function* rows() {
    runs++;
    yield "row";
  }
  async function* asyncRows() {
    yield* rows();
  }
  const results: (Iterable<unknown> | AsyncIterable<unknown>)[] = [
    rows(),
    asyncRows(),
    rows().map(String),
    Readable.from(asyncRows()),
    ReadableStream.from(asyncRows()),
  ];
  for (const result of results) {
    await assert.rejects(
      client.withLock("a", () => result),
      /TypeError: .*without the lock/,
    );
  }
  assert.deepEqual([runs, node.commands("LOCK.RELEASE").length], [0, results.length]);
  for (const result of results) assert.deepEqual(await Readable.from(result).toArray(), ["row"]);
  assert.deepEqual([...(await client.withLock("a", () => [1].values()))], [1]);
});

test("stream that is flowing or has ended is returned intact", async (t) => {
  const { client } = await setUp(t);
  const [piped, unread] = [createGzip(), createGzip()];
  const file = buffer(piped.pipe(new PassThrough()));
  await client.withLock("a", () => piped.end("report"));
  assert.equal(`${gunzipSync(await file)}`, "report");
  await client.withLock("a", () => unread.end("report"));
  assert.equal(`${gunzipSync(await buffer(unread))}`, "report");

  const [flowing, paused] = [new PassThrough().resume(), new PassThrough().resume().pause()];
  const [locked, closed] = [new ReadableStream(), new ReadableStream({ start: (source) => source.close() })];
  locked.getReader();
  for (const stream of [flowing, paused, locked, closed, unread]) {
    assert.equal(await client.withLock("a", () => stream), stream);
  }
  assert.ok(flowing.readable && paused.readable);
});

test("running worker is rejected, and keeps running", async (t) => {
  const { node, client } = await setUp(t);
  const program = 'require("node:worker_threads").parentPort.once("message", () => process.exit(7))';
  const worker = new Worker(program, { eval: true });
  t.after(() => worker.terminate());
  await assert.rejects(
    client.withLock("a", () => worker),
    /TypeError: .*Worker.*"exit"/,
  );
  assert.equal(node.commands("LOCK.RELEASE").length, 1);
  worker.postMessage("exit");
  assert.deepEqual(await once(worker, "exit"), [7]);
  assert.equal(await client.withLock("a", () => worker), worker);
});

test("running child process is rejected, and keeps running", async (t) => {
  const { node, client } = await setUp(t);
  const child = spawn("cat");
  t.after(() => child.kill());
  await assert.rejects(
    client.withLock("a", () => child),
    /TypeError: .*ChildProcess.*"exit"/,
  );
  // The release does not wait for the child, whose exit listener may call process.exit.
  assert.equal(node.commands("LOCK.RELEASE").length, 1);
  child.stdin.end();
  assert.deepEqual(await once(child, "exit"), [0, null]);
  assert.equal(await client.withLock("a", () => child), child);
  await client.withLock("a", () => spawn("/missing").on("error", () => {}));
});

test("work that has released its lock may return anything", async (t) => {
  const { client } = await setUp(t);
  const stream = Readable.from([1]);
  assert.equal(await client.withLock("a", (lock) => lock.release().then(() => stream)), stream);
});

test("release precedes an acquire that does not await it", async (t) => {
  const { node, client } = await setUp(t);
  const lock = await client.acquire("a");
  await Promise.all([lock.release(), client.withLock("a", { waitMs: 0 }, () => {})]);
  const names = node.commands("LOCK.").map(([name]) => name);
  assert.deepEqual(names, ["LOCK.ACQUIRE", "LOCK.RELEASE", "LOCK.ACQUIRE", "LOCK.RELEASE"]);
});

test("lock is awaited, renewed and released while the thread pool is full", async (t) => {
  const { node, client } = await setUp(t);
  const directory = mkdtempDisposableSync(join(tmpdir(), "resplock-test-"));
  const fifo = join(directory.path, "fifo");
  execFileSync("mkfifo", [fifo]);
  // Opening a FIFO blocks until it has a writer.
  const readers = Array.from({ length: Number(process.env.UV_THREADPOOL_SIZE ?? 4) }, () => open(fifo));
  t.after(async () => {
    const writer = openSync(fifo, "r+");
    for (const reader of await Promise.all(readers)) await reader.close();
    closeSync(writer);
    directory.remove();
  });
  let isFull = true;
  stat(directory.path, () => {
    isFull = false;
  });
  node.script("LOCK.ACQUIRE", rejection("held"), GRANTED);
  node.script("LOCK.RENEW", hangUp, RENEWED);
  await client.withLock("a", { ttlMs: 6_000 }, () => node.received("LOCK.RENEW", 2));
  assert.deepEqual([isFull, node.commands("LOCK.RELEASE").length], [true, 1]);
});

test("grant that arrives with the abort is canceled, and starts no work", async (t) => {
  const { node, client } = await setUp(t);
  const controller = new AbortController();
  node.script("LOCK.ACQUIRE", () => {
    controller.abort();
    return GRANTED;
  });
  const outcome = client.withLock("a", { signal: controller.signal }, () => assert.fail("the work ran"));
  await assert.rejects(outcome, { name: "AbortError" });
  await node.received("LOCK.CANCEL");
});

test("concurrent nested locks finish", async (t) => {
  const { client } = await setUp(t);
  const numbers = [...Array(32).keys()];
  const nested = (n: number) => client.withLock(`outer${n}`, () => client.withLock(`inner${n}`, () => n));
  assert.deepEqual(await Promise.all(numbers.map(nested)), numbers);
});

test("abort after a loss keeps an election loop from leading again", async (t) => {
  const { node, client } = await setUp(t);
  node.script("LOCK.CHECK", ":0\r\n");
  const shutdown = new AbortController();
  const campaign = () =>
    client.withLock("a", { signal: shutdown.signal }, ({ signal }) =>
      once(signal, "abort").then(() => shutdown.abort()),
    );
  await assert.rejects(campaign(), { name: "LockLostError" });
  await assert.rejects(campaign(), { name: "AbortError" });
  assert.equal(node.commands("LOCK.ACQUIRE").length, 1);
});
