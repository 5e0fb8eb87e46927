// A redis-semaphore worker.
import { createInterface } from "node:readline";
import { Redis } from "ioredis";
import { Client } from "resplock";

// The drill inserts the example here.

const redis = new Redis(process.env.REDIS_URL);
const client = new Client(process.env.RESPLOCK_URL);
const lines = createInterface({ input: process.stdin })[Symbol.asyncIterator]();
const read = async () => (await lines.next()).value;

async function hold(token, isHeld) {
  console.log(`granted ${token}`);
  while ((await read()) === "renew") console.log(isHeld() ? "ok" : "failed lost");
}

async function run(route, name) {
  if (route !== "0") {
    await withBothLocks(redis, client, name, Number(route), (outer, token) => hold(token, () => !outer.signal.aborted));
    return "ok";
  }
  const mutex = new Mutex(redis, name, { acquireTimeout: 300 });
  if (!(await mutex.tryAcquire())) return "busy";
  await hold(await redis.incr(`${name}:token`), () => mutex.isAcquired);
  await mutex.release();
  return "ok";
}

for (let line; (line = await read()); ) {
  console.log(await run(...line.split(" ")).catch((error) => `failed ${error}`));
}
process.exit(0);
