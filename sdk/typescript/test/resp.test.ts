import assert from "node:assert/strict";
import { test } from "node:test";
import { ServerError } from "../src/errors.js";
import { Decoder, encode, Push } from "../src/resp.js";

test("encode counts bytes, not characters", () => {
  assert.equal(encode(["é\r\n🔒", 42]), "*2\r\n$8\r\né\r\n🔒\r\n$2\r\n42\r\n");
});

test("decoder returns the same messages wherever the input is split", () => {
  const input = Buffer.from(
    "%2\r\n+version\r\n:9007199254740991\r\n$5\r\nowner\r\n_\r\n>2\r\n$8\r\né\r\n🔒\r\n,0.5\r\n*0\r\n-OOM full\r\n",
  );
  const expected = [
    { version: Number.MAX_SAFE_INTEGER, owner: null },
    new Push(["é\r\n🔒", 0.5]),
    [],
    new ServerError("OOM full"),
  ];
  for (let split = 0; split <= input.length; split++) {
    const decoder = new Decoder();
    const messages = [...decoder.feed(input.subarray(0, split)), ...decoder.feed(input.subarray(split))];
    assert.deepEqual(messages, expected);
  }
});

test("decoder reads every kind of text as UTF-8", () => {
  const input = Buffer.from("+é\r\n-ERR ü\r\n%1\r\n$2\r\nß\r\n$4\r\n🔒\r\n");
  assert.deepEqual(new Decoder().feed(input), ["é", new ServerError("ERR ü"), { ß: "🔒" }]);
  assert.deepEqual(new Decoder().feed(Buffer.from("$2\r\na\xff\r\n", "latin1")), ["a\ufffd"]);
});

test("decoder rejects input that is not RESP3", () => {
  for (const input of ["HTTP/1.1 400 Bad Request\r\n", "$-7\r\n", "*x\r\n"]) {
    assert.throws(() => new Decoder().feed(Buffer.from(input)), /invalid RESP3/);
  }
});
