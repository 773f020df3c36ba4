// A web server that also runs workers. Its arguments are a kind of job, and what the application does besides.
import { createServer } from "node:http";
import { createRequire } from "node:module";
import { setImmediate as nextTurn } from "node:timers/promises";
import * as sdk from "holdfast-sdk";

const [kind = "", ...features] = process.argv.slice(2);
const logger = { warn: (message: string) => console.log(message) };
const copy = createRequire(import.meta.url)("../../dist/cjs/index.js") as typeof sdk;

// The first worker has no jobs, and so drains at once.
const [idle, app] = [new copy.Holdfast({ logger }), new sdk.Holdfast({ logger })];
idle.job(`${kind}-idle`, () => null);

app.job(kind, { version: 1 }, async (run, action: string) => {
  if (action === "drain") {
    // With the first worker gone, nothing but this job keeps the process from exiting.
    await run.step("slow", async () => {
      process.kill(process.pid, "SIGTERM");
      await idleStopped;
    });
    return;
  }
  let failed = false;
  const branch = run.step("step", () => Promise.reject(new sdk.PermanentError("no"))).finally(() => (failed = true));
  await run.step("other", async () => {
    do await nextTurn();
    while (!failed);
  });
  await branch.catch(() => null);
  console.log("survived");
  void Promise.reject(new Error("the application's own"));
});

const exit = features.includes("exit") || undefined;
const idleStopped = idle.work({ exit });
if (features.includes("own signal")) {
  const shutdown = new AbortController();
  process.once("SIGTERM", () => shutdown.abort());
  void app.work({ signal: shutdown.signal });
} else {
  void app.work({ exit });
}
createServer().listen(0, "127.0.0.1");

if (features.includes("signal-exit")) {
  // Like that package, it ends the process unless another listener is there to do so.
  process.on("SIGTERM", () => {
    if (process.listenerCount("SIGTERM") === 1) process.exit(9);
  });
}
if (features.includes("listener")) {
  process.on("unhandledRejection", (reason) => {
    console.log(`listener: ${String(reason)}`);
    process.exit(7);
  });
}
