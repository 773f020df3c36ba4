import assert from "node:assert/strict";
import { test } from "node:test";
import { PermanentError, quietInReplay } from "holdfast-sdk";
import { Fixture, sharedNode, suspended } from "./helpers.js";

const node = sharedNode();
const backoff = { firstMs: 1 };

/** Like a real logger, it has private state, a setter and children. */
class Recorder {
  readonly lines: string[];
  #prefix = "";

  constructor(lines: string[] = []) {
    this.lines = lines;
  }

  set prefix(prefix: string) {
    this.#prefix = prefix;
  }

  info(line: string): void {
    this.lines.push(this.#prefix + line);
  }

  child(): Recorder {
    return new Recorder(this.lines);
  }
}

for (const version of [undefined, 1]) {
  test(`a replay repeats no line, with version ${version}`, async (t) => {
    const f = new Fixture(t, [node()]);
    const log = quietInReplay(new Recorder());
    const flags: boolean[] = [];
    const job = f.app.job(f.kind, { version }, async (run) => {
      log.info("start");
      flags.push(run.replaying);
      const branch = async (name: string) => {
        const child = log.child();
        child.prefix = name;
        await run.step(name, () => null);
        child.info(" is done");
      };
      await Promise.all([branch("a"), branch("b")]);
      await run.waitFor("go");
      flags.push(run.replaying);
      log.info("end");
    });
    f.work();
    const { id } = await job.submit(null);
    await suspended(f.node, id);
    await f.app.signal(id, "go");
    await job.result(id);
    assert.deepEqual(log.lines.sort(), ["a is done", "b is done", "end", "start"]);
    assert.deepEqual(flags, [false, true, false]);
  });
}

test("what runs again logs again", async (t) => {
  const f = new Fixture(t, [node()]);
  const log = quietInReplay(new Recorder());
  const job = f.app.job(f.kind, { backoff }, async (run) => {
    log.info("start");
    await run.step("flaky", () => {
      log.info(`step ${run.replaying}`);
      if (log.lines.length === 2) throw new Error("down");
    });
    log.info("after");
    if (log.lines.length === 4) throw new Error("down");
  });
  f.work();
  await job.result((await job.submit(null)).id);
  assert.deepEqual(log.lines, ["start", "step false", "step false", "after", "after"]);
});

for (const instead of ["new step", "return", "fail"]) {
  test(`a line is logged if no recorded call follows: ${instead}`, async (t) => {
    const f = new Fixture(t, [node()]);
    const log = quietInReplay(new Recorder());
    let deployed = false;
    const job = f.app.job(f.kind, async (run) => {
      log.info("start");
      await run.step("first", () => null);
      if (!deployed) await run.waitFor("go");
      log.info("new");
      if (instead === "new step") await run.step("second", () => log.info("second"));
      if (instead === "fail") throw new PermanentError("broken");
    });
    f.work();
    const { id } = await job.submit(null);
    await suspended(f.node, id);
    deployed = true;
    await f.app.signal(id, "go");
    await f.app.wait(id);
    assert.deepEqual(log.lines, ["start", "new", ...(instead === "new step" ? ["second"] : [])]);
  });
}

test("a cancellation is logged", async (t) => {
  const f = new Fixture(t, [node()]);
  const log = quietInReplay(new Recorder());
  const job = f.app.job(f.kind, { version: 1, cleanupTimeoutMs: 10_000 }, async (run) => {
    log.info("start");
    await run.waitFor("go").catch(() => {
      if (run.cancelReason !== undefined) log.info(`canceled ${run.replaying}`);
    });
  });
  f.work();
  const { id } = await job.submit(null);
  await suspended(f.node, id);
  await f.app.cancel(id);
  await f.app.wait(id);
  assert.deepEqual(log.lines, ["start", "canceled false"]);
});
