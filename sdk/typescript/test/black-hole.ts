import { spawn } from "node:child_process";
import { once } from "node:events";
import { connect } from "node:net";
import type { TestContext } from "node:test";

/** Return a port on which a connect stays pending, because its process never accepts and its backlog is full. */
export async function startBlackHole(
  t: TestContext,
  ip = "127.0.0.1",
  wantedPort = 0,
): Promise<{ url: string }> {
  const program = `
    const server = require("node:net").createServer().listen({ host: "${ip}", port: ${wantedPort}, backlog: 1 }, () => {
      require("node:fs").writeSync(1, String(server.address().port));
      Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 60_000);
    }).unref();`;
  const child = spawn(process.execPath, ["-e", program], { stdio: ["ignore", "pipe", "inherit"] });
  t.after(() => child.kill());
  const port = Number(await once(child.stdout, "data"));
  const fillers = [0, 1, 2].map(() => connect(port, ip).on("error", () => {}));
  t.after(() => fillers.map((each) => each.destroy()));
  return { url: `redis://${ip}:${port}` };
}
