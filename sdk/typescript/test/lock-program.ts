// The process that the tests of locks and of reclaiming pause or kill. Its arguments are a mode, a name and options.
import { writeSync } from "node:fs";
import { Holdfast, type Lock, type LockOptions } from "holdfast-sdk";

const [mode, name = "", json = "{}"] = process.argv.slice(2);
const options = JSON.parse(json) as LockOptions;
const app = new Holdfast({ logger: { warn: (message) => mode === "crowd" && print(message) } });
const print = (line: string) => writeSync(1, `${line}\n`);

/** It never yields, so only the clock can tell it of a loss. */
function spin(lock: Lock): never {
  print("held");
  for (const cell = new Int32Array(new SharedArrayBuffer(4)); ; Atomics.wait(cell, 0, 0, 10)) lock.check();
}

/** Ends many blocks at once, while others wait: half of them for a lock each, and half for the same lock. */
async function crowd(): Promise<void> {
  const names = Array.from({ length: 1100 }, (_, i) => `${name}/${i}`);
  const end = Promise.withResolvers<undefined>();
  const calls: Promise<unknown>[] = [];
  const enter = (lock: string) =>
    new Promise((entered) => {
      const block = () => {
        entered(undefined);
        return end.promise;
      };
      calls.push(app.withLock(lock, options, block));
    });
  await Promise.all([name, ...names].map(enter));
  for (const [i, lock] of names.entries()) void enter(i < names.length / 2 ? lock : name);
  // Its call is sent after the first calls of those waiters.
  await app.withLock(name, { maxWaitMs: 0 }, () => undefined).catch(() => undefined);
  end.resolve(undefined);
  await Promise.all(calls);
}

if (mode === "work") {
  app.job(name, () => {
    print("started");
    return new Promise(() => undefined);
  });
  await app.work({ reclaim: options.reclaim, leaseTtlMs: 600_000 });
} else if (mode === "crowd") {
  await crowd();
  print("done");
} else {
  const ending = app.withLock(name, options, mode === "spin" ? spin : () => "done");
  print(await ending.catch((error: unknown) => (error as Error).name));
}
