import assert from "node:assert/strict";
import { once } from "node:events";
import type { Socket } from "node:net";
import { test } from "node:test";
import { Client } from "../src/index.js";
import {
  delayed,
  FakeNode,
  GRANTED,
  hangUp,
  map,
  OK,
  option,
  rejection,
  setUp,
  skewClock,
  waitPush,
} from "./fake-node.js";

const LONG = { ttlMs: 600_000 };

/** Reject each try, and reply to each wait with `reply`. */
function scriptWaits(
  node: FakeNode,
  reply: (command: string[], socket: Socket) => string | Promise<string> | null,
) {
  node.script("LOCK.ACQUIRE", (command, socket) =>
    command.includes("WAIT") ? reply(command, socket) : rejection("held"),
  );
}

const waits = (node: FakeNode) => node.commands("LOCK.ACQUIRE").filter((each) => each.includes("WAIT"));
const identity = (command: string[] = []) => [command[2], option(command, "REQUEST")];
const cycles = (client: Client, count: number) =>
  Promise.all(Array.from({ length: count }, () => client.withLock("a", LONG, (lock) => lock.token)));

test("waiters share one connection, and each gets its own grant", async (t) => {
  const { node, client } = await setUp(t);
  const turn = delayed();
  let version = 0;
  scriptWaits(node, () => turn.reply.then(() => map({ status: "granted", version: ++version })));
  const tokens = cycles(client, 600);
  await node.received("LOCK.ACQUIRE", 1_200);
  turn.send("");
  assert.equal(new Set(await tokens).size, 600);
  // A stalled machine can cause a few more.
  assert.ok(node.sockets.length <= 10, `${node.sockets.length} connections`);
});

test("waiter on a hung node sends the same request to the next node", async (t) => {
  const [first, second] = [await FakeNode.start(t), await FakeNode.start(t)];
  scriptWaits(first, () => {
    first.isHung = true;
    return null;
  });
  await cycles(new Client([first.url, second.url]), 1);
  assert.deepEqual(identity(await second.received("LOCK.ACQUIRE")), identity(waits(first)[0]));
});

test("long wait is sent again before its WAIT elapses", async (t) => {
  const { node, client } = await setUp(t);
  const advance = skewClock(t);
  node.script("LOCK.ACQUIRE", rejection("held"), null, GRANTED);
  const done = cycles(client, 1);
  await node.received("HELLO", 3); // the first heartbeat
  advance(300_000);
  await done;
  assert.deepEqual(identity(waits(node)[1]), identity(waits(node)[0]));
});

test("push for a canceled waiter is ignored, and its neighbor keeps waiting", async (t) => {
  const { node, client } = await setUp(t);
  const sockets = new Set<Socket>();
  scriptWaits(node, (_, socket) => {
    sockets.add(socket);
    return null;
  });
  const controller = new AbortController();
  const canceled = client.acquire("canceled", { signal: controller.signal });
  const neighbor = cycles(client, 1);
  await node.received("LOCK.ACQUIRE", 4);
  controller.abort();
  await assert.rejects(canceled, { name: "AbortError" });
  for (const socket of sockets)
    socket.write(
      waits(node)
        .map((each) => waitPush(each, GRANTED))
        .join(""),
    );
  await neighbor;
  assert.equal(sockets.size, 1);
  assert.deepEqual(
    node.commands("LOCK.RELEASE").map(([, name]) => name),
    ["a"],
  );
});

test("waiter that cannot be canceled is disconnected", async (t) => {
  const { node, client } = await setUp(t);
  const controller = new AbortController();
  let closed: Promise<unknown> | undefined;
  node.script("LOCK.CANCEL", "-NOPERM x\r\n");
  scriptWaits(node, (_, socket) => {
    closed = new Promise((resolve) => socket.on("close", resolve));
    controller.abort();
    return null;
  });
  await assert.rejects(client.acquire("a", { signal: controller.signal }), { name: "AbortError" });
  assert.ok(closed);
  await closed;
});

test("wait resumes with the same request", async (t) => {
  const { node, client } = await setUp(t);
  node.script("LOCK.ACQUIRE", rejection("held"), hangUp, "-INDOUBT x\r\n", GRANTED);
  await cycles(client, 1);
  assert.deepEqual(waits(node).map(identity), Array(3).fill(identity(waits(node)[0])));
});

test("BUSY resends one wait on the same connection", async (t) => {
  const { node, client } = await setUp(t);
  const sockets: Socket[] = [];
  scriptWaits(node, (_, socket) => (sockets.push(socket) < 3 ? "-BUSY x\r\n" : GRANTED));
  await cycles(client, 1);
  assert.equal(new Set(sockets).size, 1);
});

test("waiter yields its connection to a holder at the limit", async (t) => {
  const { node, client } = await setUp(t);
  const lock = await client.acquire("held", LONG);
  const turn = delayed();
  const blocked = new Promise<Socket>((resolve) =>
    scriptWaits(node, (_, socket) => {
      resolve(socket);
      return turn.reply;
    }),
  );
  const done = cycles(client, 1);
  const socket = await blocked;
  node.script("HELLO", () => (socket.destroyed ? OK : "-BUSY limited to 1 connections\r\n"));
  node.sockets[0]?.destroy();
  await Promise.all([once(socket, "close"), lock.release()]);
  turn.send(GRANTED);
  await done;
});
