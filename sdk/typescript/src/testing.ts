/** A throwaway resplock server for an application's tests. */

/// <reference lib="esnext.disposable" preserve="true" />

import { spawn } from "node:child_process";
import { once } from "node:events";
import { mkdtemp } from "node:fs/promises";
import type { Socket } from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { checkOptions } from "./options.js";
import { clearTimeout, setTimeout } from "./time.js";

export interface TestServerOptions {
  /** The server's executable. Default: `$RESPLOCK_BIN`, or else `resplock` from the PATH. */
  executable?: string | undefined;
  /** Additional options for `resplock serve`. */
  args?: readonly string[] | undefined;
  /** How long the server may take to start. Default: 60,000. */
  timeoutMs?: number | undefined;
}

export interface TestServer extends AsyncDisposable {
  readonly url: string;
  /** Stop the server, and delete its data. */
  stop(): Promise<void>;
}

/** Runs the server until stdin closes, which also happens if the test process is killed. */
const SUPERVISOR = `
  directory=$1; shift; exec 3<&0
  "$@" 2>&1 & server=$!
  { read -r _ <&3; kill -9 $server; } >/dev/null & reader=$!
  wait $server; kill $reader; rm -rf "$directory"
`;

/** Start a single node on a free loopback port. It never outlives this process. */
export async function startServer(options: TestServerOptions = {}): Promise<TestServer> {
  checkOptions(options, { executable: true, args: true, timeoutMs: true });
  const { executable = process.env.RESPLOCK_BIN || "resplock", args = [], timeoutMs = 60_000 } = options;
  const directory = await mkdtemp(join(tmpdir(), "resplock-test-"));
  const serve = [executable, "serve", "--port", "0", "--data-dir", directory, ...args];
  // The application's RESPLOCK_* variables must not configure the server.
  const variables = Object.entries(process.env).filter(([name]) => !name.startsWith("RESPLOCK_"));
  const child = spawn("/bin/sh", ["-c", SUPERVISOR, "sh", directory, ...serve], {
    env: Object.fromEntries(variables),
    stdio: ["pipe", "pipe", "ignore"],
    detached: true, // Ctrl-C must not kill the supervisor before it has cleaned up
  });
  const exited = once(child, "close");
  const handles = [child, child.stdin as Socket, child.stdout as Socket];
  const stop = async () => {
    for (const handle of handles) handle.ref();
    child.stdin.destroy();
    await exited;
  };

  let output = "";
  const timer = setTimeout(stop, timeoutMs);
  const address = await new Promise<string>((resolve, reject) => {
    child.stdout.setEncoding("utf8").on("data", (text) => {
      output = output.slice(-10_000) + text;
      const ready = / ready on (\S+) /.exec(output)?.[1];
      if (ready) resolve(ready);
    });
    const failure = `${executable} exited, or was not ready in ${timeoutMs} ms`;
    exited.then(() => reject(new Error(`${failure}. Its output:\n${output}`)), reject);
  }).finally(() => clearTimeout(timer));
  for (const handle of handles) handle.unref();
  return { url: `redis://${address}`, stop, [Symbol.asyncDispose]: stop };
}
