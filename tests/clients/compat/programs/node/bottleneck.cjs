// A lock is a limiter that runs one job at a time, and it is held for as long as the job runs.
"use strict";

const Bottleneck = require("bottleneck");
const { serve } = require("./serving.cjs");

const LOCK = { maxConcurrent: 1 };
const SEMAPHORE = { maxConcurrent: 2 };
const RATE = { reservoir: 2, reservoirRefreshAmount: 2, reservoirRefreshInterval: 2000 };

const about = {
  key: "b_{*}_job_weights",
  key_expires: false,
  // A job's own timer frees its slot although the job is still running, on Redis too.
  times_out: true,
  waits: true,
  extends: false,
  permits: true,
  limits: true,
};

/** The running jobs of all users. */
const running = new Set();

serve(about, (client) => {
  const connection = new Bottleneck.IORedisConnection({ client });
  connection.on("error", () => {});
  const limiters = new Map();
  const held = new Map();
  const latest = new Map();

  async function limiter(name, settings) {
    if (!limiters.has(name)) {
      limiters.set(name, new Bottleneck({ id: `{${name}}`, connection, ...settings }));
      limiters.get(name).on("error", () => {});
      // A job's promise is rejected only after its slot is free, when the next job may already be running.
      limiters.get(name).on("failed", (error) => {
        latest.get(name).timedOut = error.message.startsWith("This job timed out");
      });
    }
    await limiters.get(name).ready();
    return limiters.get(name);
  }

  /** Queue a job that runs until `release`, and wait until it starts. */
  async function start(name, expiration, settings) {
    const queue = await limiter(name, settings);
    await new Promise((started, failed) => {
      const state = { name, timedOut: false, overlapped: false };
      const job = () =>
        new Promise((finish) => {
          for (const other of running) other.overlapped ||= other.name === name && !other.timedOut;
          running.add(state);
          latest.set(name, state);
          held.set(name, () => (running.delete(state), finish(), done));
          started();
        });
      const done = queue.schedule({ expiration }, job);
      done.catch(failed);
    });
  }

  // If another user wins the race after `check`, the job waits in the queue.
  const attempt = (settings) => async (name, ms) =>
    (await (await limiter(name, settings)).check()) && start(name, ms, settings);

  return {
    take: attempt(LOCK),
    wait: (name, ms) => start(name, ms, LOCK),
    permit: attempt(SEMAPHORE),
    limit: async (name, ms) => (await attempt(RATE)(name, ms)) !== false && held.get(name)(),
    // A timeout does not excuse an overlap that began before it.
    timed_out: (name) => latest.get(name).timedOut && !latest.get(name).overlapped,
    release: (name) => held.get(name)(),
  };
});
