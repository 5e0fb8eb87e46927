// What programs do with redis-semaphore: its mutex, and its two semaphores, which are sorted sets.
"use strict";

const assert = require("node:assert");
const { setTimeout: sleep } = require("node:timers/promises");
const Redis = require("ioredis");
const { Mutex, MultiSemaphore, Semaphore, TimeoutError } = require("redis-semaphore");

const run = JSON.parse(process.env.COMPAT_RUN);
const client = new Redis({ host: run.host, port: run.port });
const brief = { acquireTimeout: 300, retryInterval: 20 };
const patient = { acquireTimeout: 10_000, retryInterval: 20 };

const tell = (told) => process.stdout.write(`${JSON.stringify(told)}\n`);

async function judge(name, body) {
  try {
    await body();
    tell({ case: name, outcome: "passed", reason: "" });
  } catch (error) {
    tell({ case: name, outcome: "failed", reason: String(error) });
  }
}

/** As many get in as there are places; the next one when somebody leaves. */
async function places(count, make) {
  const inside = Array.from({ length: count }, () => make(patient));
  for (const each of inside) await each.acquire();
  await assert.rejects(make(brief).acquire(), TimeoutError);
  const next = make(patient);
  const waiting = next.acquire();
  await sleep(100);
  await inside[0].release();
  await waiting;
  await assert.rejects(make(brief).acquire(), TimeoutError);
  for (const each of [...inside.slice(1), next]) await each.release();
}

/** It is kept by renewals, and ends when they do. */
async function renewal(make) {
  const held = make({ ...patient, lockTimeout: 600, refreshInterval: 100 });
  await held.acquire();
  await sleep(1200);
  await assert.rejects(make(brief).acquire(), TimeoutError);
  held.stopRefresh();
  const next = make(patient);
  await next.acquire();
  await next.release();
}

async function main() {
  const mutex = (options) => new Mutex(client, "mutex", options);
  const one = (options) => new Semaphore(client, "one", 1, options);
  await judge("Mutex", () => places(1, mutex));
  await judge("Mutex: renewed, and it ends", () => renewal(mutex));
  await judge("Semaphore of 2", () => places(2, (options) => new Semaphore(client, "two", 2, options)));
  await judge("Semaphore: renewed, and it ends", () => renewal(one));
  await judge("MultiSemaphore: 2 of 5 each", () =>
    places(2, (options) => new MultiSemaphore(client, "five", 5, 2, options)),
  );
  client.disconnect();
  process.stdout.write('{"end": true}\n');
}

main();
