// The process that the tests of locks and of reclaiming pause or kill. Its arguments are a mode, a name and options.
import { writeSync } from "node:fs";
import { Holdfast, type Lock, type LockOptions } from "holdfast-sdk";

const [mode, name = "", json = "{}"] = process.argv.slice(2);
const options = JSON.parse(json) as LockOptions;
const app = new Holdfast({ logger: { warn: () => undefined } });
const print = (line: string) => writeSync(1, `${line}\n`);

/** It never yields, so only the clock can tell it of a loss. */
function spin(lock: Lock): never {
  print("held");
  for (const cell = new Int32Array(new SharedArrayBuffer(4)); ; Atomics.wait(cell, 0, 0, 10)) lock.check();
}

if (mode === "work") {
  app.job(name, () => {
    print("started");
    return new Promise(() => undefined);
  });
  await app.work({ reclaim: options.reclaim, leaseTtlMs: 600_000 });
} else {
  const ending = app.withLock(name, options, mode === "spin" ? spin : () => "done");
  print(await ending.catch((error: unknown) => (error as Error).name));
}
