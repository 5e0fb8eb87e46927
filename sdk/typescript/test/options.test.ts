import assert from "node:assert/strict";
import { hostname } from "node:os";
import { test } from "node:test";
import { Client } from "../src/index.js";
import { parseEndpoint } from "../src/options.js";
import { startServer } from "../src/testing.js";
import { setUp } from "./fake-node.js";

test("URL gives the address, the decoded credentials and the database", () => {
  assert.deepEqual(parseEndpoint("rediss://a%40b:p%2F%C3%A9@[::1]:7000/3", { name: "my app" }), {
    address: "[::1]:7000",
    tls: {},
    credentials: ["a@b", "p/é"],
    database: 3,
    clientName: "my_app",
  });
});

test("port, user and client name have defaults", () => {
  const { address, credentials, clientName } = parseEndpoint("redis://:secret@locks", {});
  assert.deepEqual([address, credentials], ["locks:6379", ["default", "secret"]]);
  assert.equal(clientName, `options.test.js@${hostname()}`);
});

test("invalid URL is rejected without showing its password", () => {
  for (const url of [
    "locks:7379",
    "http://:secret@h",
    "redis://:secret@h:x",
    "redis://:secret@h?db=1",
    "redis://me:1#secret@h",
  ]) {
    assert.throws(
      () => new Client(url),
      (error) => error instanceof TypeError && !error.message.includes("secret"),
    );
  }
  assert.throws(() => new Client([]), TypeError);
});

test("list in one URL gets an error that says so, without its passwords", () => {
  for (const url of [
    "rediss://a:7379,rediss://b:7379",
    "redis://a,redis://b",
    "redis://:secret@a:7379/1, REDIS://:secret@b:7379/1",
    "redis://:secret@a:7379 redis://:secret@b:7379",
    "redis://:secret@a:7379,b:7379",
  ]) {
    assert.throws(
      () => new Client(url),
      (error) => error instanceof TypeError && /list/.test(error.message) && !/secret/.test(error.message),
    );
  }
});

test("comma in a password is not a list", () => {
  assert.equal(parseEndpoint("redis://:a,redis:b, c@locks", {}).credentials?.[1], "a,redis:b, c");
  assert.throws(() => new Client("redis://:a,b@locks:x"), /must have the form/);
});

test("TLS options with a plaintext URL are rejected", () => {
  assert.throws(() => new Client("redis://locks", { tls: {} }), /rediss/);
});

test("invalid lock options are rejected before connecting", async () => {
  const client = new Client("redis://127.0.0.1:0");
  await assert.rejects(client.acquire("a", { ttlMs: 0 }), /RangeError: ttlMs/);
  await assert.rejects(client.acquire("a", { waitMs: Number.NaN }), /RangeError: waitMs/);
  await assert.rejects(client.acquire("a", { slot: true }), /TypeError: .*limit/);
  await assert.rejects(client.acquire(undefined as never), /TypeError: .*name/);
});

test("every unknown option is rejected, whatever its value", async (t) => {
  const { node, client } = await setUp(t);
  for (const options of [{ wait: 0 }, { ttl: 5_000 }, { ttl: undefined }, { toString: 1 }] as never[]) {
    const [name] = Object.keys(options);
    const error = RegExp(`TypeError: unknown option "${name}"`);
    await assert.rejects(client.acquire("a", options), RegExp(`${error.source}.*ttlMs, waitMs`));
    await assert.rejects(client.tryAcquire("a", options), error);
    await assert.rejects(
      client.withLock("a", options, () => {}),
      error,
    );
    await assert.rejects(startServer(options), error);
    assert.throws(() => new Client(node.url, options), error);
  }
  assert.deepEqual(node.commands(""), []);
});

test("logger without a warn method is rejected", () => {
  assert.throws(
    () => new Client("redis://locks", { logger: console.warn as never }),
    /TypeError: .*"logger"/,
  );
});

test("options that would be unsafe to ignore are rejected", async (t) => {
  const { node, client } = await setUp(t);
  const names = "db database keyPrefix host port socket url sentinels username password credentials";
  for (const name of names.split(" ")) {
    assert.throws(
      () => new Client(node.url, { [name]: "secret" }),
      RegExp(`TypeError: .*"${name}"(?!.*secret)`),
    );
  }
  for (const name of ["db", "keyPrefix", "atLeast", "minHoldMs", "lockDelay"]) {
    await assert.rejects(client.tryAcquire("a", { [name]: 3 }), RegExp(`TypeError: .*"${name}"`));
  }
  assert.deepEqual(node.commands(""), []);
});

test("URLs with different databases are rejected", async () => {
  assert.throws(() => new Client(["redis://a/3", "redis://b"]), /TypeError: .*same database/);
  await new Client(["redis://a/0", "redis://b"]).close();
});

test("errors name the likely mistake", async (t) => {
  const { client } = await setUp(t);
  await assert.rejects(client.tryAcquire("a", 5_000 as never), /TypeError: .*must be an object/);
  await assert.rejects(client.acquire("a", { ttlMs: "30000" as never }), /RangeError: .*the string "30000"/);
  assert.throws(
    () => new Client("redis://:100%secret@127.0.0.1"),
    /^URIError: the password (?!.*secret).*%25/,
  );
});

test("whitespace around a URL is ignored", () => {
  for (const url of ["redis://locks:7379 ", " redis://locks:7379/0\r\n"]) {
    assert.deepEqual(parseEndpoint(url, {}), parseEndpoint("redis://locks:7379", {}));
  }
});

test("rejected login without a colon is explained, without quoting the user", async (t) => {
  const { node } = await setUp(t);
  node.script("HELLO", "-WRONGPASS invalid username-password pair or user is disabled.\r\n");
  const failure = (login: string, options = {}) =>
    new Client(node.url.replace("//", `//${login}@`), options).acquire("a").catch((error) => error);
  const { code, message } = await failure("S3cret");
  assert.equal(code, "WRONGPASS");
  assert.match(message, /redis:\/\/:PASSWORD@host/);
  assert.doesNotMatch(message, /S3cret/);
  assert.deepEqual((await node.received("HELLO")).slice(2, 5), ["AUTH", "S3cret", ""]);
  const credentials = () => ({ password: "wrong" });
  for (const other of [failure("app:"), failure(":wrong"), failure("app", { credentials })]) {
    assert.doesNotMatch((await other).message, /colon/);
  }
});

test("exhausted quota is named", async (t) => {
  const { node, client } = await setUp(t, { retryTimeoutMs: 0 });
  node.script("LOCK.ACQUIRE", "-BUSY user 'app' is limited to 1 locks\r\n");
  await assert.rejects(client.tryAcquire("a"), /limited to 1 locks/);
});
