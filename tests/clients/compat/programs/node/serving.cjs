// What the adapters for Node have in common; adapters.py tells what an adapter is.
"use strict";

const readline = require("node:readline");

const run = JSON.parse(process.env.COMPAT_RUN);

// Loaded on use, because libraries for node-redis are installed without ioredis.
const openIoredis = async () => require("../ioredis.cjs").open(run).on("error", () => {});

/** Execute the requests on stdin. `open` connects a user, and `make` returns an object with its verbs. */
async function serve(about, make, open = openIoredis) {
  process.stdout.write(`${JSON.stringify(about)}\n`);
  const users = new Map();
  for await (const line of readline.createInterface({ input: process.stdin })) {
    const [user, verb, name, ms] = line.split(" ");
    if (!users.has(user)) users.set(user, open(run).then(make));
    answer(users.get(user), verb, name, Number(ms)).then((text) => process.stdout.write(`${user} ${text}\n`));
  }
  process.exit(0);
}

async function answer(locks, verb, name, ms) {
  try {
    return (await (await locks)[verb](name, ms)) === false ? "no" : "yes";
  } catch (error) {
    return `error ${String(error).replaceAll("\n", " ")}`;
  }
}

module.exports = { serve };
