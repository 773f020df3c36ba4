// The worker of deploy-check.test.ts. It prints whatever must not happen in a check.
import { writeSync } from "node:fs";
import { Holdfast, type Run, Snooze } from "holdfast-sdk";
import { z } from "zod";

/** Returns the kinds that it has defined. */
export function define(app: Holdfast, mark: (what: string) => void, deployed: boolean): string[] {
  const effect = () => {
    mark("step");
    return "text";
  };
  const handlers: Record<string, (run: Run) => Promise<unknown>> = {
    async mapped(run) {
      await run.map(
        "items",
        [0, 1, 2, 3],
        async (number) => {
          await run.step("work", effect);
          if (number > 0) await run.waitFor("go");
        },
        { limit: 2 },
      );
    },
    async outbox(run) {
      const query = () => {
        mark("outbox");
        return Promise.resolve([]);
      };
      await app.outbox(query).submit("other").catch(String);
      await app.outbox(query).signal("other", "go").catch(String);
      await run.step("work", effect);
      await run.waitFor("go");
    },
    async sql(run) {
      const options = { backoff: { firstMs: 3_600_000 } };
      const database = () => Promise.reject(new Error(effect()));
      if (deployed) await run.sqlStep("failing", database, effect, options);
      else await run.step("failing", database, options);
    },
    async retyped(run) {
      await run.step("last", effect, { schema: deployed ? z.string().max(1) : z.string() });
      throw new Snooze(3_600_000);
    },
    async stopped(run) {
      await run.step("last", effect);
      mark("after the last call");
      throw new Snooze(3_600_000);
    },
  };
  return Object.entries(handlers).map(
    ([kind, handler]) => app.job(kind, { version: 1, checkable: true }, handler).kind,
  );
}

if (process.env.HOLDFAST_CHECK) {
  const mark = (what: string) => void writeSync(1, `happened: ${what}\n`);
  const app = new Holdfast({ hooks: [{ attempt: () => mark("hook") }] });
  define(app, mark, true);
  await app.work();
}
