// A node-redis client that never logs in. It sets each key that it reads, and replies `granted`, `busy` or `failed ERROR`.
import { createInterface } from "node:readline";
import { createClient } from "redis";

const client = createClient({ url: `rediss://${new URL(process.env.PROXY_URL).host}`, RESP: 2 });
client.on("error", () => {}); // it reconnects by itself
await client.connect();
for await (const name of createInterface({ input: process.stdin })) {
  const reply = client.sendCommand(["SET", name, "me", "NX", "EX", "600"]);
  console.log(await reply.then((isSet) => (isSet ? "granted" : "busy"), (error) => `failed ${error.message}`));
}
process.exit(0);
