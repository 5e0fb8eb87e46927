/**
 * Wait until a closing client has no acquisitions or locks left, without hanging silently.
 *
 * A lock from `acquire` may never be released, for example after an error. The client cannot know
 * whether its work is still running, so it never releases such a lock or stops renewing it. But the
 * lock no longer keeps the process alive, and if nothing else does either, `close` returns.
 */

import { clearTimeout, setTimeout } from "./time.js";

const WARN_AFTER_MS = 5_000;
const NAMES_MAX = 10;

/** Resolve when `idle` does, or when the process has nothing else to do. */
export function waitForLocks(idle: Promise<void>, heldNames: () => string[]): Promise<void> {
  return new Promise((resolve) => {
    const warn = (what: string) => {
      const names = heldNames();
      if (names.length === 0) return;
      const list = names.slice(0, NAMES_MAX).map((name) => JSON.stringify(name));
      if (names.length > NAMES_MAX) list.push(`and ${names.length - NAMES_MAX} more`);
      const advice = "Use withLock, or release each lock in a finally block.";
      process.emitWarning(`close() ${what}: ${list.join(", ")}. ${advice}`, "ResplockWarning");
    };
    const timer = setTimeout(() => warn("is waiting for the release of these locks"), WARN_AFTER_MS).unref();
    const finish = () => {
      clearTimeout(timer);
      process.off("beforeExit", giveUp);
      resolve();
    };
    const giveUp = () => {
      warn("returns although these locks were never released");
      finish();
    };
    process.on("beforeExit", giveUp);
    void idle.then(finish);
  });
}
