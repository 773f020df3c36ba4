// Loads the SDK while timers are faked, which needs a process of its own.
import { mock } from "node:test";

mock.timers.enable({ apis: ["setImmediate", "setTimeout", "setInterval"] });
const { Holdfast } = await import("holdfast-sdk");
const app = new Holdfast();
const job = app.workflow("double", async (run, n: number) => {
  await run.step("write", () => run.stream("out").write("text"));
  return 2 * n;
});
const submitted = await Promise.all([job.submit(1), job.submit(2)]);
mock.timers.reset();

const shutdown = new AbortController();
const worker = app.work({ signal: shutdown.signal });
const results = await Promise.all(submitted.map(({ id }) => job.result(id)));
shutdown.abort();
await worker;
process.stdout.write(results.join());
