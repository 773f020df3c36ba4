// A handler for stream.test.ts, which also runs this file as a worker that gets stuck, and kills it.
import { Holdfast, type Run } from "holdfast-sdk";

export async function interrupted(run: Run, worker: string, pause: (at: string) => Promise<unknown>): Promise<void> {
  const out = run.stream("out");
  await out.write("intro ");
  await run.step("done", () => out.write("done "));
  await out.write("between ");
  await Promise.all(
    ["left", "right"].map((name) =>
      run.step(name, async () => {
        await out.write(`${name}-${worker} `);
        await pause(name);
      }),
    ),
  );
  await out.write("end");
}

const { STUCK_KIND: kind } = process.env;
if (kind) {
  const app = new Holdfast();
  app.job(kind, (run) => interrupted(run, "old", () => new Promise(() => undefined)));
  await app.work({ leaseTtlMs: 1500 });
}
