/** Encode commands, and decode the RESP3 types that lock commands return. Pure. */

import { ServerError } from "./errors.js";

export type Command = (string | number)[];

/** A message that the server sent on its own, rather than in reply to a command. */
export class Push {
  constructor(readonly items: unknown[]) {}
}

export function encode(command: Command): string {
  let text = `*${command.length}\r\n`;
  for (const word of command) text += `$${Buffer.byteLength(`${word}`)}\r\n${word}\r\n`;
  return text;
}

/** Return a field of a reply, or undefined if the reply is not a map with that field. */
export function field(reply: unknown, name: string): unknown {
  return (reply as Record<string, unknown> | null | undefined)?.[name];
}

const INCOMPLETE = Symbol("incomplete");
const NON_ASCII = /[\x80-\xff]/;

export class Decoder {
  /** One character per byte. Converting each line of a Buffer instead takes three times as long. */
  #input = "";
  #offset = 0;

  /** Return the messages that `chunk` completes. Throws if the input is not RESP3. */
  feed(chunk: Buffer): unknown[] {
    this.#input += chunk.toString("latin1");
    const messages = [];
    let consumed = 0;
    try {
      for (this.#offset = 0; consumed < this.#input.length; consumed = this.#offset) {
        messages.push(this.#value());
      }
    } catch (error) {
      if (error !== INCOMPLETE) throw error;
    }
    this.#input = this.#input.slice(consumed);
    return messages;
  }

  #value(): unknown {
    const line = this.#readUntil(this.#input.indexOf("\r", this.#offset));
    const rest = line.slice(1);
    switch (line[0]) {
      case "+":
        return fromUtf8(rest);
      case "-":
        return new ServerError(fromUtf8(rest));
      case ":": // fencing tokens are below 2^53, so they are exact
      case ",":
        return Number(rest);
      case "_":
        return null;
      case "$":
        return fromUtf8(this.#readUntil(this.#offset + size(rest)));
      case "*":
        return this.#items(size(rest));
      case ">":
        return new Push(this.#items(size(rest)));
      case "%": {
        const map: Record<string, unknown> = {};
        for (let left = size(rest); left > 0; left--) map[`${this.#value()}`] = this.#value();
        return map;
      }
      default:
        throw new Error(`invalid RESP3 reply ${JSON.stringify(fromUtf8(line).slice(0, 40))}`);
    }
  }

  #items(count: number): unknown[] {
    return Array.from({ length: count }, () => this.#value());
  }

  /** Consume the text before `end`, and the CRLF that follows it. */
  #readUntil(end: number): string {
    if (end < 0 || end + 2 > this.#input.length) throw INCOMPLETE;
    const text = this.#input.slice(this.#offset, end);
    this.#offset = end + 2;
    return text;
  }
}

/** Decode a slice of the input, which has one character per byte. */
function fromUtf8(bytes: string): string {
  return NON_ASCII.test(bytes) ? Buffer.from(bytes, "latin1").toString() : bytes;
}

function size(text: string): number {
  const value = Number(text);
  if (Number.isInteger(value) && value >= 0) return value;
  throw new Error(`invalid RESP3 length ${JSON.stringify(text.slice(0, 40))}`);
}
