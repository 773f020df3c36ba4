import assert from "node:assert/strict";
import { once } from "node:events";
import { describe, test, type TestContext } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { type Amounts, PauseKey, RetryableError, type Run } from "holdfast-sdk";
import { call, codeOf, deferred, eventually, Fixture, proxy, recordOf } from "./helpers.js";
import { sharedNode, suspended, warningsOf } from "./helpers.js";

const node = sharedNode();
const estimate = { tokens: 10 };

interface Advance {
  records?: { path?: string; release?: { unused?: boolean }; settlement?: { run: number } }[];
  waits?: { path: string; permit?: { run: number } }[];
}

/** A fixture that sees its worker's AdvanceJobs. `granting` can delay or replace a response that has a grant. */
async function watched(t: TestContext, granting?: () => Promise<Response | undefined>) {
  const sent: Advance[] = [];
  const watching = await proxy(t, node(), async ({ method, body, forward }) => {
    if (method !== "AdvanceJobs") return forward();
    const response = await forward();
    sent.push(...(JSON.parse(body) as { attempts: Advance[] }).attempts);
    const grants = /"granted":\s*\[\s*"/.test(await response.clone().text());
    return (grants ? await granting?.() : undefined) ?? response;
  });
  const records = () => sent.flatMap((advance) => advance.records ?? []);
  return {
    f: new Fixture(t, [watching]),
    sent,
    asked: (path: string) => sent.some(({ waits }) => waits?.some((wait) => wait.path === path && wait.permit)),
    releases: () =>
      records().flatMap(({ path, release }) => (release ? `${path}${release.unused ? " unused" : ""}` : [])),
  };
}

async function setConcurrency(key: string, running: number): Promise<void> {
  assert.doesNotMatch(await call(node(), "SetLimit", { target: { key }, limit: { running } }), /"code"/);
}

// On a busy machine, starting all the workers at once blocks the event loop until a node closes new connections.
void describe("permits", { concurrency: 4 }, () => {
  test("mistakes in options and reports are thrown at the call", async (t) => {
    const f = new Fixture(t, [node()]);
    const nine = Object.fromEntries(Array.from({ length: 9 }, (_, i) => [`unit${i}`, 1]));
    const amounts: [unknown, RegExp][] = [
      [{ tokens: 1.5 }, /tokens must be a whole number/],
      [{ tokens: -1 }, /tokens must be a whole number/],
      [{ tokens: 2 ** 53 }, /tokens must be a whole number/],
      [{ tokens: undefined }, /tokens must be a number/],
      [{ "1st": 1 }, /begin with a letter/],
      [new Map([["tokens", 1]]), /must be an object/],
      [nine, /can have 8 units/],
    ];
    const options: [object, RegExp][] = [
      ...amounts.map(([estimate, message]): [object, RegExp] => [{ estimate }, message]),
      [{ limitKeys: "openai" }, /must be an array/],
      [{ limitKeys: ["a", "a"] }, /named twice/],
      [{ limitKeys: ["kind/a"] }, /reserved/],
      [{ once: true, attempts: 3 }, /one attempt/],
    ];
    for (const [budget, message] of amounts) {
      await assert.rejects(f.app.submit(f.kind, null, { budget: budget as Amounts }), message);
      await assert.rejects(f.app.raiseBudget("job", budget as Amounts), message);
    }
    await assert.rejects(f.app.submit(f.kind, null, { waitForBudget: true }), /needs a budget/);

    const job = f.app.job(f.kind, { attempts: 1 }, async (run) => {
      for (const [i, [option, message]] of options.entries())
        await assert.rejects(
          run.step(`bad ${i}`, () => 1, option),
          message,
        );
      assert.throws(() => run.reportUsage(estimate), { name: "PermanentError", message: /outside of a step/ });
      await run.step("report", () => {
        assert.throws(() => run.reportUsage(new Map() as unknown as Amounts), /must be an object/);
        run.reportUsage({ constructor: 1, tokens: Number.MAX_SAFE_INTEGER });
        run.reportUsage({ constructor: 1, tokens: 1 });
      });
    });
    f.work();
    const { id } = await job.submit(null);
    await job.result(id);
    assert.deepEqual((await f.app.get(id)).usage, { constructor: 2, tokens: Number.MAX_SAFE_INTEGER });
  });

  test("a job shows its usage and budgets, and a repeated raise counts once", async (t) => {
    let raises = 0;
    const lossy = await proxy(t, node(), async ({ method, forward }) => {
      const response = await forward();
      return method === "RaiseBudget" && ++raises === 1 ? new Response("", { status: 502 }) : response;
    });
    const f = new Fixture(t, [lossy]);
    const spend = (run: Run) => run.step("spend", () => run.reportUsage({ tokens: 3 }), { estimate });
    const child = f.app.job(`${f.kind}-child`, { budget: { tokens: 5 }, waitForBudget: true }, spend);
    const job = f.app.job(f.kind, (run) => spend(run).then(() => run.spawn("child", child, undefined)));
    f.work();
    const { id } = await job.submit(null, { budget: { tokens: 12 }, waitForBudget: true });
    await eventually(async () => (await recordOf(node(), id)).includes('"children":[{'));
    const childId = /"process_ids":\["([^"]+)"/.exec(await recordOf(node(), id))?.[1] ?? "";
    await suspended(node(), childId);
    await f.app.raiseBudget(id, { tokens: 8 });
    await f.app.raiseBudget(childId, { tokens: 5 });
    await job.result(id);
    const { usage, treeUsage, budgets } = await f.app.get(id);
    assert.deepEqual([usage, treeUsage], [{ tokens: 3 }, { tokens: 6 }]);
    const amounts = { total: { tokens: 20 }, spent: { tokens: 6 }, reserved: { tokens: 0 } };
    assert.deepEqual(budgets, [{ jobId: id, ...amounts, wait: true, exhausted: false }]);
  });

  test("a step that uses none of this sends none of it", async (t) => {
    const { f, sent } = await watched(t);
    const job = f.app.job(f.kind, (run) =>
      run.step("outer", () => run.waitFor("go"), { limitKeys: [], estimate: {}, once: false }),
    );
    f.work();
    const { id } = await job.submit(null);
    await suspended(node(), id);
    await f.app.signal(id, "go");
    await job.result(id);
    assert.doesNotMatch(JSON.stringify(sent), /permit|settlement|release|on_suspend/);
  });

  test("steps share a slot in turn, and the wait does not count against their timeouts", async (t) => {
    const { f, sent } = await watched(t);
    await setConcurrency(f.kind, 1);
    let [running, most] = [0, 0];
    const work = async () => {
      most = Math.max(most, ++running);
      await sleep(10);
      running--;
    };
    const job = f.app.job(f.kind, { version: 1, attempts: 1 }, async (run) => {
      const limitKeys = [f.kind];
      const slow = run.step("slow", () => sleep(700).then(work), { limitKeys });
      const hasty = run.step("hasty", ({ signal }) => signal.aborted, { limitKeys, timeoutMs: 300 });
      await run.map("items", Array(10), () => run.step("work", work, { limitKeys }), { limit: 10 });
      return [await hasty, await slow];
    });
    f.work();
    assert.deepEqual([await job.result((await job.submit(null)).id), most], [[false, null], 1]);
    assert.ok(sent.find(({ records }) => records?.some(({ path }) => path === "slow"))?.waits?.length);
  });

  test("a function keeps its permit beyond its timeout", async (t) => {
    const f = new Fixture(t, [node()]);
    await setConcurrency(f.kind, 1);
    const events: string[] = [];
    const job = f.app.job(f.kind, (run) => {
      const limitKeys = [f.kind];
      const stubborn = async ({ signal }: { signal: AbortSignal }) => {
        await once(signal, "abort");
        await sleep(300);
        run.reportUsage({ tokens: 4 });
        events.push("stopped");
        throw new RetryableError("late");
      };
      const first = run.step("stubborn", stubborn, { limitKeys, estimate, once: true, timeoutMs: 1 }).catch(codeOf);
      return Promise.all([first, run.step("next", () => events.push("next"), { limitKeys })]);
    });
    f.work();
    const { id } = await job.submit(null);
    assert.deepEqual(
      [await job.result(id), events],
      [
        ["outcome_unknown", 2],
        ["stopped", "next"],
      ],
    );
    assert.deepEqual((await f.app.get(id)).usage, { tokens: 4 });
  });

  test("a grant that arrives after its caller has left is released as unused", async (t) => {
    const [granted, left] = [deferred(), deferred()];
    const { f, releases } = await watched(t, () => {
      granted.resolve();
      return left.promise;
    });
    let runs = 0;
    const job = f.app.job(f.kind, async (run) => {
      await run.step("outer", async () => {
        await Promise.race([run.step("pay", () => ++runs, { estimate, once: true }), granted.promise]);
        setTimeout(left.resolve, 50);
      });
    });
    f.work();
    const { id } = await job.submit(null);
    await job.result(id);
    assert.deepEqual([runs, releases(), (await f.app.get(id)).usage], [0, ["outer/pay unused"], undefined]);
    assert.match((await warningsOf(node(), id)).join(), /step_dropped: "outer\/pay" did not run/);
  });

  test("an at-most-once step runs once if the response with its grant is lost", async (t) => {
    let grants = 0;
    const { f } = await watched(t, () =>
      Promise.resolve(++grants === 1 ? new Response("", { status: 502 }) : undefined),
    );
    let runs = 0;
    const job = f.app.job(f.kind, (run) => run.step("pay", () => ++runs, { once: true }));
    f.work();
    assert.deepEqual([await job.result((await job.submit(null)).id), grants], [1, 2]);
  });

  test("a shutdown leaves an at-most-once step that has not started to the next worker", async (t) => {
    const granted = deferred();
    let signal: AbortSignal | undefined;
    const { f, releases } = await watched(t, async () => {
      granted.resolve();
      await eventually(() => signal?.aborted === true);
      return undefined;
    });
    const job = f.app.job(f.kind, (run) => {
      signal ??= run.signal;
      return run.step("pay", () => run.attempt, { estimate, once: true });
    });
    const stop = f.work();
    const { id } = await job.submit(null);
    await granted.promise;
    await stop();
    f.work();
    assert.deepEqual([await job.result(id), releases(), (await f.app.get(id)).usage], [2, ["pay unused"], estimate]);
  });

  for (const when of ["before", "during"]) {
    test(`a drain that begins ${when} the request of an at-most-once step hands its job back`, async (t) => {
      const [reached, draining] = [deferred(), deferred()];
      const awaitDrain = async () => {
        reached.resolve();
        await draining.promise;
        return undefined;
      };
      const { f, releases } = await watched(t, awaitDrain);
      const job = f.app.job(f.kind, { version: 1, attempts: 1 }, (run) => {
        const sibling = run.step("sibling", async ({ signal }) => {
          await draining.promise;
          await sleep(300, undefined, { signal });
          return run.attempt;
        });
        const pay = async () => {
          if (when === "before") await run.step("first", awaitDrain);
          return run.step("pay", () => run.attempt, { estimate, once: true });
        };
        return Promise.all([sibling, pay()]);
      });
      const stop = f.work({ drainTimeoutMs: 600_000 });
      const { id } = await job.submit(null);
      await reached.promise;
      const stopped = stop();
      draining.resolve();
      await stopped;
      f.work();
      assert.deepEqual(await job.result(id), [1, 2]);
      assert.deepEqual([releases(), (await f.app.get(id)).usage], [when === "during" ? ["pay unused"] : [], estimate]);
    });
  }

  test("a drain runs the at-most-once step of an at-most-once job", async (t) => {
    const f = new Fixture(t, [node()]);
    const job = f.app.job(f.kind, { once: true }, (run) => {
      void stop();
      return run.step("pay", () => run.attempt, { once: true });
    });
    const stop = f.work({ drainTimeoutMs: 600_000 });
    assert.equal(await job.result((await job.submit(null)).id), 1);
  });

  for (const end of ["a cancellation", "a shutdown"]) {
    test(`${end} releases every run with its usage`, async (t) => {
      const { f, asked, releases } = await watched(t);
      await setConcurrency(f.kind, 0);
      const started = deferred();
      const job = f.app.job(f.kind, { version: 1 }, (run) => {
        const inner = async ({ signal }: { signal: AbortSignal }) => {
          run.reportUsage({ tokens: 1 });
          started.resolve();
          await sleep(60_000, null, { signal });
        };
        const outer = () => {
          run.reportUsage({ tokens: 2 });
          return Promise.all([
            run.step("inner", inner),
            run.step("queued", () => 1, { limitKeys: [f.kind], estimate }),
          ]);
        };
        return run.step("outer", outer, { estimate });
      });
      const stop = f.work();
      const { id } = await job.submit(null);
      await started.promise;
      await eventually(() => asked("outer/queued"));
      await (end === "a shutdown" ? stop() : f.app.cancel(id).then(() => f.app.wait(id)));
      assert.deepEqual((await f.app.get(id)).usage, { tokens: 3 });
      assert.deepEqual(
        releases()
          .filter((path) => path !== "outer")
          .sort(),
        ["outer/inner", "outer/queued unused"],
      );
    });
  }

  test("a suspension charges over a thousand outer steps", async (t) => {
    const f = new Fixture(t, [node()]);
    const job = f.app.job(f.kind, (run) => {
      const signal = run.onSignal("never");
      const wait = async () => {
        run.reportUsage({ tokens: 1 });
        await signal;
      };
      return run.map("items", Array(1001), () => run.step("outer", wait), { limit: Infinity });
    });
    f.work();
    const { id } = await job.submit(null);
    await suspended(node(), id);
    assert.deepEqual((await f.app.get(id)).usage, { tokens: 1001 });
  });

  test("a step that is left waiting frees its slot", async (t) => {
    const f = new Fixture(t, [node()]);
    await setConcurrency(f.kind, 1);
    const limitKeys = [f.kind];
    const job = f.app.job(f.kind, async (run) => {
      const entered = deferred();
      const wait = () => {
        entered.resolve();
        return run.waitFor("never");
      };
      await run.step("race", () =>
        Promise.race([run.step("loser", wait, { limitKeys }), run.step("winner", () => entered.promise)]),
      );
      return run.step("next", () => run.attempt, { limitKeys });
    });
    f.work();
    assert.equal(await job.result((await job.submit(null)).id), 1);
  });

  for (const version of [1, undefined])
    test(`a canceled job enters a step with a permit to clean up, beyond its budget: version ${version}`, async (t) => {
      const f = new Fixture(t, [node()]);
      let undone = 0;
      const job = f.app.job(f.kind, { version, cleanupTimeoutMs: 60_000, budget: estimate }, (run) => {
        const book = async () => {
          // A strict replay gets the cancellation only when it has caught up.
          if (version) run.signal.throwIfAborted();
          await run.step("reserve", () => null);
          try {
            await run.waitFor("paid");
          } catch (error) {
            if (run.cancelReason !== undefined) await run.cleanup(() => run.step("undo", () => ++undone, { estimate }));
            throw error;
          }
        };
        return run.step("book", book, { estimate });
      });
      f.work();
      const { id } = await job.submit(null);
      await suspended(node(), id);
      await f.app.cancel(id);
      const { state, usage } = await f.app.wait(id);
      assert.deepEqual([state, undone, usage], ["cancelled", 1, { tokens: 30 }]);
    });

  test("a step that waits for its budget to resume still catches up with a cancellation", async (t) => {
    const { f, sent } = await watched(t);
    const seen: boolean[] = [];
    const options = { version: 1, cleanupTimeoutMs: 60_000, budget: estimate, waitForBudget: true };
    const job = f.app.job(f.kind, options, async (run) => {
      const book = async () => {
        seen.push(run.signal.aborted);
        await run.waitFor("paid");
      };
      // The second step keeps the replay from being suspended.
      const stay = () => run.step("stay", ({ signal }) => once(signal, "abort"));
      await Promise.all([run.step("book", book, { estimate }), run.waitFor("go").then(stay)]);
    });
    f.work();
    const { id } = await job.submit(null);
    await suspended(node(), id);
    await f.app.signal(id, "go");
    sent.length = 0;
    await eventually(() => sent.some(({ waits = [] }) => waits.length === 1 && waits[0]?.permit));
    await f.app.cancel(id);
    assert.deepEqual([(await f.app.wait(id)).state, seen], ["cancelled", [false, false]]);
  });

  test("a restart of the handler releases its permits, and asks for new ones", async (t) => {
    const { f, releases } = await watched(t);
    await setConcurrency(f.kind, 0);
    let [entered, runs] = [0, 0];
    const job = f.app.job(f.kind, { version: 1 }, (run) => {
      const outer = async () => {
        run.reportUsage({ tokens: 1 });
        // A strict function that omits a recorded call gets a second chance.
        if (++entered === 2) return;
        await run.waitFor("go");
        await setConcurrency(f.kind, 1);
      };
      return Promise.all([
        run.step("outer", outer, { estimate }),
        run.step("pay", () => ++runs, { limitKeys: [f.kind], once: true }),
      ]);
    });
    f.work();
    const { id } = await job.submit(null);
    await suspended(node(), id);
    await f.app.signal(id, "go");
    assert.deepEqual(await job.result(id), [null, 1]);
    assert.deepEqual(releases().slice(0, 2).sort(), ["outer", "pay unused"]);
    assert.deepEqual((await f.app.get(id)).usage, { tokens: 3 });
  });

  test("a job that has lent its slot takes that back before it uses a permit", async (t) => {
    const events: string[] = [];
    const retry = { code: "Overloaded", message: "full", definite: true, field: "state" };
    const released = deferred();
    const shortage = await proxy(t, node(), async ({ body, forward }) => {
      if (body.includes('"unused"')) released.resolve();
      return body.includes('"permit"') && events.length === 0 ? Response.json({ statuses: [{ retry }] }) : forward();
    });
    const f = new Fixture(t, [shortage]);
    const borrower = f.app.job(`${f.kind}-borrower`, async () => {
      events.push("borrowed");
      await released.promise;
      events.push("returned");
    });
    const job = f.app.job(f.kind, { version: 1 }, (run) =>
      run.step("pay", () => events.push("paid"), { estimate, once: true }),
    );
    const { id } = await job.submit(null, { priority: 1 });
    await borrower.submit(null);
    f.work({ concurrency: 1, maxHung: 1 });
    const { attempts, usage } = await f.app.wait(id);
    assert.deepEqual([events, attempts, usage], [["borrowed", "returned", "paid"], 1, estimate]);
  });

  test("a late report and the pause of another key are warnings", async (t) => {
    const f = new Fixture(t, [node()]);
    const job = f.app.job(f.kind, async (run) => {
      const returned = deferred();
      let reported: Promise<void> | undefined;
      await run.step("early", () => void (reported = returned.promise.then(() => run.reportUsage(estimate))));
      returned.resolve();
      await reported;
      const refuse = () => Promise.reject(new Error("429", { cause: new PauseKey("other", 1) }));
      await run.step("refused", refuse, { attempts: 1 }).catch(codeOf);
    });
    f.work();
    const { id } = await job.submit(null);
    await job.result(id);
    assert.match((await warningsOf(node(), id)).join(), /^usage_dropped: .*pause_denied: /);
  });
});
