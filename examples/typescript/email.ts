// A first program: it runs a worker, submits a job and prints the result.
// Start `holdfast dev`, and run `npx tsx email.ts` in a project that has the SDK.
import { Holdfast } from "holdfast-sdk";

/** Stands in for a mail provider that ignores a repeated request with the same key. */
function send(_key: string, to: string): string {
  return `r-${to}`;
}

const app = new Holdfast(); // uses HOLDFAST_HTTP, or the addresses of `dev`

const greet = app.job("greet", { version: 1, checkable: true }, async (run, to: string) => {
  // A step's result is checkpointed: a retry of the job does not run it again.
  return await run.step("send", ({ idempotencyKey }) => send(idempotencyKey, to));
});

const shutdown = new AbortController();
const worker = app.work({ reclaim: true, signal: shutdown.signal });
if (process.env.HOLDFAST_CHECK) await worker; // `holdfast job check` needs only the worker
const { id } = await greet.submit("ann@example.com", { id: "greet-1" });
console.log(await greet.result(id));
shutdown.abort();
await worker;
