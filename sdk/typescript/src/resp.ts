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

export class Decoder {
  #input: Buffer = Buffer.alloc(0);
  #offset = 0;

  /** Return the messages that `chunk` completes. Throws if the input is not RESP3. */
  feed(chunk: Buffer): unknown[] {
    this.#input = this.#input.length ? Buffer.concat([this.#input, chunk]) : chunk;
    const messages = [];
    let consumed = 0;
    try {
      for (this.#offset = 0; consumed < this.#input.length; consumed = this.#offset) {
        messages.push(this.#value());
      }
    } catch (error) {
      if (error !== INCOMPLETE) throw error;
    }
    this.#input = this.#input.subarray(consumed);
    return messages;
  }

  #value(): unknown {
    const line = this.#readUntil(this.#input.indexOf(0x0d, this.#offset));
    const rest = line.slice(1);
    switch (line[0]) {
      case "+":
        return rest;
      case "-":
        return new ServerError(rest);
      case ":": // fencing tokens are below 2^53, so they are exact
      case ",":
        return Number(rest);
      case "_":
        return null;
      case "$":
        return this.#readUntil(this.#offset + size(rest));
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
        throw new Error(`invalid RESP3 reply ${JSON.stringify(line.slice(0, 40))}`);
    }
  }

  #items(count: number): unknown[] {
    return Array.from({ length: count }, () => this.#value());
  }

  /** Consume the text before `end`, and the CRLF that follows it. */
  #readUntil(end: number): string {
    if (end < 0 || end + 2 > this.#input.length) throw INCOMPLETE;
    const text = this.#input.toString("utf8", this.#offset, end);
    this.#offset = end + 2;
    return text;
  }
}

function size(text: string): number {
  const value = Number(text);
  if (Number.isInteger(value) && value >= 0) return value;
  throw new Error(`invalid RESP3 length ${JSON.stringify(text.slice(0, 40))}`);
}
