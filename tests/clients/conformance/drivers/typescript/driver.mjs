// The conformance driver for sdk/typescript. tests/clients/conformance/README.md specifies the protocol.

import dns from "node:dns";
import { readFileSync } from "node:fs";
import { createInterface } from "node:readline";
import { Client, ClientClosedError, LockHeldError, LockLostError, ServerError, UnavailableError } from "resplock";

class Canceled extends Error {}
/** tryAcquire returned null. */
class Taken extends Error {}

const { urls, ca_file, cert_file, key_file, credentials_file, hosts, prefer_leader } = JSON.parse(process.argv[2]);
const [ca, cert, key] = [ca_file, cert_file, key_file].map((file) => file && readFileSync(file));
const credentials = credentials_file && (() => JSON.parse(readFileSync(credentials_file)));
const tls = (ca || cert) && { ca, cert, key };
const newClient = () => new Client(urls, { tls, credentials, preferLeader: prefer_leader, logger: console });
const client = newClient();
if (hosts) {
  dns.lookup = (name, _, done) => setImmediate(done, null, hosts[name].map((address) => ({ address, family: 4 })));
}
const jobs = new Map();

const emit = (event, id, fields) => console.log(JSON.stringify({ event, id, ...fields }));

function describe(error) {
  if (error instanceof Taken) return { error: "held" };
  if (error instanceof LockHeldError) return { error: "held", holder: error.holder };
  if (error instanceof UnavailableError) return { error: "unavailable", cause: error.cause.message };
  if (error instanceof LockLostError) return { error: "lost", cause: error.cause.message };
  if (error instanceof ServerError) return { error: "rejected", code: error.code };
  if (error instanceof ClientClosedError) return { error: "closed" };
  return { error: error instanceof Canceled ? "canceled" : "other" };
}

function report(id, promise) {
  promise
    .finally(() => jobs.delete(id))
    .then(
      () => emit("done", id),
      (error) => emit("done", id, { ...describe(error), message: String(error) }),
    );
}

async function runJob(request) {
  const { id, name, shared, limit, slot, priority, metadata } = request;
  const job = { controller: new AbortController() };
  const finished = new Promise((resolve) => {
    job.finish = resolve;
  });
  jobs.set(id, job);
  const options = {
    ...{ shared, limit, slot, priority, metadata, signal: job.controller.signal },
    ...{ ttlMs: request.ttl_ms, waitMs: request.wait_ms, delayMs: request.delay_ms, atLeastMs: request.at_least_ms },
    maxHoldMs: request.max_hold_ms,
  };
  const work = (lock) => {
    job.lock = lock;
    emit("started", id, { token: String(lock.token), slot: lock.slot });
    if (lock.signal.aborted) emit("stopping", id);
    const onAbort = () => emit("stopping", id);
    lock.signal.addEventListener("abort", onAbort);
    if (request.leftover) return finished;
    return finished.then(() => lock.signal.removeEventListener("abort", onAbort));
  };
  if (request.unscoped) return emit("started", id, { token: String((await client.acquire(name, options)).token) });
  if (!request.try) return client.withLock(name, options, work);
  const lock = await client.tryAcquire(name, options);
  if (!lock) throw new Taken("the lock is taken");
  await work(lock);
  await lock.release();
}

async function runCycles({ name, ttl_ms, count, tasks, keys, clients }) {
  const runTask = async (_, first) => {
    for (let n = first; n < count; n += tasks) {
      const used = clients ? newClient() : client;
      await used.withLock(`${name}/${n % keys}`, { ttlMs: ttl_ms }, () => {});
      if (clients === "closed") await used.close();
    }
  };
  await Promise.all(Array.from({ length: tasks }, runTask));
}

function isLost(lock) {
  try {
    lock.throwIfLost();
    return false;
  } catch (error) {
    if (error instanceof LockLostError) return true;
    throw error;
  }
}

const handlers = {
  lock: (request) => report(request.id, runJob(request)),
  cycles: (request) => report(request.id, runCycles(request)),
  close: ({ id }) => report(id, client.close()),
  finish: ({ id }) => jobs.get(id)?.finish(),
  cancel: ({ id }) => jobs.get(id)?.controller.abort(new Canceled("canceled")),
  check: ({ id, block_ms }) => {
    Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, block_ms);
    emit("checked", id, { lost: isLost(jobs.get(id).lock) });
  },
  stats: ({ id }) => {
    globalThis.gc();
    const tasks = process.getActiveResourcesInfo().length;
    emit("stats", id, { tasks, heap_bytes: process.memoryUsage().heapUsed });
  },
};

emit("ready");
for await (const line of createInterface({ input: process.stdin })) {
  const request = JSON.parse(line);
  handlers[request.op](request);
}
await client.close();
