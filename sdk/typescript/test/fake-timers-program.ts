// Loads the SDK while timers are faked, which needs a process of its own.
import { mock } from "node:test";

mock.timers.enable({ apis: ["setImmediate", "setTimeout", "setInterval"] });
const { Holdfast } = await import("holdfast-sdk");
const app = new Holdfast();
const job = app.job("double", (run, n: number) => run.step("double", () => 2 * n));
const submitted = await Promise.all([job.submit(1), job.submit(2)]);
mock.timers.reset();

void app.work();
const results = await Promise.all(submitted.map(({ id }) => job.result(id)));
process.stdout.write(results.join(), () => process.exit());
