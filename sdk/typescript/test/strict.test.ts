// Jobs whose handler declares a version.
import assert from "node:assert/strict";
import { AsyncLocalStorage, AsyncResource, createHook } from "node:async_hooks";
import { describe, test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { RetryableError, type Run } from "holdfast-sdk";
import { collected, deferred, eventually, Fixture, limiter, proxy, sharedNode, suspended } from "./helpers.js";

const node = sharedNode();
const nothing = () => null;
const nameOf = (error: unknown) => (error as Error).name;

/** Runs one handler until the job is suspended, and another in its replay, and returns the error of that attempt. */
async function diverge(f: Fixture, first: (run: Run) => Promise<unknown>, second: typeof first) {
  const job = f.app.job(f.kind, { version: 1, attempts: 1 }, async (run) => {
    await (run.attempt === 1 ? first : second)(run);
    if (run.attempt === 1) await run.waitFor("go");
  });
  f.work({}, { HOLDFAST_REPLAY_TIMEOUT_MS: "50" });
  const { id } = await job.submit(null);
  await suspended(node(), id);
  await f.app.signal(id, "go");
  await eventually(async () => (await f.app.get(id)).error !== undefined);
  const { state, failures, error } = await f.app.get(id);
  assert.deepEqual([state, failures, error?.code], ["running", 0, "replay_diverged"]);
  return error?.message;
}

// On a busy machine, starting all the workers at once blocks the event loop until a node closes new connections.
void describe("strict", { concurrency: 4 }, () => {
  test("a job keeps the version that started it", async (t) => {
    const [old, deployed] = [new Fixture(t, [node()]), new Fixture(t, [node()])];
    const handler = (run: Run) => run.waitFor("go").then(() => run.handlerVersion);
    const job = old.app.job(old.kind, { version: 1 }, handler);
    deployed.app.job(old.kind, { version: 2 }, handler);
    const stop = old.work();
    const first = await job.submit(null);
    await suspended(node(), first.id);
    await stop();
    deployed.work();
    const ids = [first.id, (await job.submit(null)).id];
    for (const id of ids) await old.app.signal(id, "go");
    assert.deepEqual(await Promise.all(ids.map((id) => job.result(id))), [1, 2]);
    assert.throws(() => old.app.job("other", { version: 0 }, handler), RangeError);
  });

  test("a replay that diverges starts nothing new, names both calls, and unwinds", async (t) => {
    const written: string[] = [];
    const watching = await proxy(t, node(), ({ body, forward }) => {
      if (body.includes("confirming")) written.push(body);
      return forward();
    });
    const f = new Fixture(t, [watching]);
    const events = new Set<string>();
    const child = f.app.job(`${f.kind}-child`, () => void events.add("child"));
    const message = await diverge(
      f,
      (run) => run.step("refund", nothing),
      async (run) => {
        void run.stream("log").write("confirming");
        const calls = [run.step("confirm", () => void events.add("step")), run.spawn("ship", child, null)];
        await Promise.all(calls).catch((error: unknown) => events.add(nameOf(error)));
      },
    );
    assert.equal(message, 'the handler did not call "refund" as it had before, but called "confirm"');
    assert.deepEqual([...events], ["AttemptEnded"]);
    assert.deepEqual(written, []);
  });

  test("a divergence names the step that has left a call to the handler's own context", async (t) => {
    const handler = async (run: Run) => {
      const outside = AsyncResource.bind(() => run.step("send", nothing));
      await run.step("batch", () => outside());
    };
    const message = await diverge(new Fixture(t, [node()]), handler, handler);
    assert.match(message ?? "", /did not call "send".* step "batch" left that to a queue or listener.*job restart/);
  });

  test("a wait without a context wins its race against a step again", async (t) => {
    const f = new Fixture(t, [node()]);
    const outside = AsyncResource.bind((task: () => Promise<string>) => task());
    const job = f.app.job(f.kind, { version: 1 }, async (run) => {
      const [began, won] = [deferred(), deferred()];
      const timer = run.timer("pause", 0);
      const slow = run.step("slow", async () => {
        began.resolve();
        await won.promise;
        return "slow";
      });
      const fast = outside(async () => {
        await (run.attempt === 1 ? began.promise : sleep(200)); // a replay does not enter "slow"
        await timer;
        won.resolve();
        return "fast";
      });
      const winner = await Promise.race([slow, fast]);
      await Promise.all([slow, fast]);
      const booked = await run.step("book", () => winner);
      await run.waitFor("go");
      return [booked, winner];
    });
    f.work();
    const { id } = await job.submit(null);
    await suspended(node(), id);
    await f.app.signal(id, "go");
    assert.deepEqual(await job.result(id), ["fast", "fast"]);
  });

  test("a handler that returns without a recorded call diverges", async (t) => {
    const first = (run: Run) => run.step("refund", nothing);
    const message = await diverge(new Fixture(t, [node()]), first, () => Promise.resolve());
    assert.equal(message, 'the handler did not call "refund" as it had before, but returned');
  });

  test("the start of a step is stored before it runs once calls have overlapped, or a timer has led to it", async (t) => {
    const stored: string[] = [];
    const watching = await proxy(t, node(), async ({ body, forward }) => {
      const response = await forward();
      if (body.includes('"store_trace":true')) stored.push(body);
      return response;
    });
    const f = new Fixture(t, [watching]);
    const job = f.app.job(f.kind, { version: 1 }, async (run) => {
      const isStored = (name: string) => run.step(name, () => stored.some((body) => body.includes(`"${name}"`)));
      await run.step("first", nothing);
      const fallback = await sleep(1).then(() => isStored("fallback"));
      return [fallback, ...(await Promise.all([isStored("left"), isStored("right")]))];
    });
    f.work();
    assert.deepEqual(await job.result((await job.submit(null)).id), [true, true, true]);
  });

  test("the keys of a child's steps derive from its key_id", async (t) => {
    const attempts: { key_id: string; epoch: number }[] = [];
    const watching = await proxy(t, node(), async ({ method, headers, body, forward }) => {
      if (method !== "PollJobs") return forward();
      const own = { "content-type": "application/json", "holdfast-accept": String(headers["holdfast-accept"]) };
      const text = await (await fetch(`${node()}/api/v1/PollJobs`, { method: "POST", headers: own, body })).text();
      attempts.push(...(JSON.parse(text) as { attempts: typeof attempts }).attempts);
      return new Response(text);
    });
    const [parents, children] = [new Fixture(t, [node()]), new Fixture(t, [watching])];
    const child = children.app.job(children.kind, (run) => run.step("pay", (step) => step.idempotencyKey));
    const job = parents.app.job(parents.kind, { version: 1 }, (run) => run.spawn("child", child, null));
    parents.work();
    children.work();
    const key = await job.result((await job.submit(null)).id);
    const { idempotencyKey } = (await import(
      new URL("../../dist/jobs/path.js", import.meta.url).href
    )) as typeof import("../src/jobs/path.js");
    assert.deepEqual(
      attempts.map(({ key_id, epoch }) => idempotencyKey(key_id, epoch, "pay")),
      [key],
    );
  });

  test("a suspension frees the limiter that a retried step holds", async (t) => {
    const f = new Fixture(t, [node()]);
    const limit = limiter(1);
    const job = f.app.job(f.kind, { version: 1 }, (run, down: boolean) => {
      // A timer that is no longer pending does not delay the unwinding.
      clearTimeout(setTimeout(nothing, 3_600_000));
      return limit(() =>
        run.step("call", () => {
          if (down) throw new RetryableError("down", "down", { afterMs: 3_600_000 });
        }),
      );
    });
    f.work();
    await suspended(node(), (await job.submit(true)).id);
    await job.result((await job.submit(false)).id);
  });

  test("a catch block neither starts a step nor wakes the job at once, and nothing is unhandled", async (t) => {
    const f = new Fixture(t, [node()]);
    const events: string[] = [];
    const unwound = deferred();
    const job = f.app.job(f.kind, { version: 1 }, async (run) => {
      const withLock = async (name: string) => {
        try {
          await run.waitFor(name);
        } finally {
          await sleep(10);
          // Enabling a hook, as a tracer may, changes the order of the promise hooks.
          createHook({ init: nothing }).enable().disable();
        }
      };
      // No one awaits this promise when it rejects.
      const second = withLock("second");
      try {
        await withLock("first");
      } catch (error) {
        events.push(nameOf(error));
        await sleep(10);
        await run.step("compensate", () => events.push("ran")).catch((again: unknown) => events.push(nameOf(again)));
        unwound.resolve();
        return "swallowed";
      }
      await second;
      return "done";
    });
    f.work({}, { HOLDFAST_REPLAY_TIMEOUT_MS: "3600000" });
    const { id } = await job.submit(null);
    await unwound.promise;
    await sleep(1); // the handler returns
    assert.deepEqual([events, f.warnings], [["AttemptEnded", "AttemptEnded"], []]);
    for (const name of ["second", "first"]) await f.app.signal(id, name);
    assert.equal(await job.result(id), "done");
  });

  for (const effect of ["closes its client", "frees its limiter", "makes it call a step"]) {
    test(`the replay lets a branch run on if the unwinding ${effect}`, async (t) => {
      const f = new Fixture(t, [node()]);
      const ready = deferred();
      const unwound: number[] = [];
      // The worker cannot tell that the unwinding has caused this.
      const noticed = eventually(() => unwound.length > 0);
      const job = f.app.job(f.kind, { version: 1 }, async (run) => {
        const freed = deferred();
        const request = async () => {
          if (run.attempt > 1) await Promise.race([ready.promise, freed.promise]);
          else if (effect === "makes it call a step") await noticed.then(() => run.step("react", nothing));
          else await freed.promise;
          if (unwound.includes(run.attempt) && effect === "closes its client") throw new Error("socket hang up");
          await run.step("request", () => f.app.signal(run.id, "reply", "pong"));
        };
        try {
          return (await Promise.all([run.waitFor("reply"), request()]))[0];
        } finally {
          unwound.push(run.attempt);
          freed.resolve();
        }
      });
      f.work({}, { HOLDFAST_REPLAY_TIMEOUT_MS: "50" });
      const { id } = await job.submit(null);
      await eventually(async () => (await f.app.get(id)).attempts >= 2);
      await suspended(node(), id);
      await sleep(20); // a prompt unwinding would have begun
      assert.deepEqual(unwound, [1]);
      ready.resolve();
      assert.equal(await job.result(id), "pong");
    });
  }

  test("a task that runs in another job's async context leaves nothing unhandled", async (t) => {
    const f = new Fixture(t, [node()]);
    const contexts = deferred<ReturnType<typeof AsyncLocalStorage.snapshot>>();
    const other = f.app.job(`${f.kind}-other`, () => contexts.resolve(AsyncLocalStorage.snapshot()));
    const unwound = deferred();
    const job = f.app.job(f.kind, { version: 1 }, async (run) => {
      const inOtherJob = await contexts.promise;
      const task = async () => {
        const approval = run.waitFor("approval").then(nothing);
        await run.waitFor("first");
        await approval;
      };
      await inOtherJob(task).finally(unwound.resolve);
    });
    f.work();
    await Promise.all([other.submit(null), job.submit(null)]);
    await unwound.promise;
    await sleep(1); // Node reports unhandled rejections after the microtasks
  });

  test("a worker that stops unwinds its suspended handlers first", async (t) => {
    const f = new Fixture(t, [node()]);
    let unwound = false;
    const job = f.app.job(f.kind, { version: 1 }, (run) =>
      run.step("outer", () => run.waitFor("never").finally(() => (unwound = true))),
    );
    const stop = f.work();
    await suspended(node(), (await job.submit(null)).id);
    await stop();
    assert.ok(unwound);
  });

  test("a handler that has unwound is garbage", async (t) => {
    const f = new Fixture(t, [node()]);
    let first: WeakRef<Run> | undefined;
    const job = f.app.job(f.kind, { version: 1 }, (run) => {
      first = new WeakRef(run);
      return run.waitFor("never");
    });
    f.work();
    await suspended(node(), (await job.submit(null)).id);
    await collected(first);
  });

  test("a loop that catches every error comes to an end", async (t) => {
    const f = new Fixture(t, [node()]);
    let rounds = 0;
    const job = f.app.job(f.kind, { version: 1 }, async (run) => {
      // The calls wake the job, so on a busy machine its next attempt begins before this one has ended.
      const count = () => run.attempt === 1 && rounds++;
      for (let i = 0; ; i++) await run.sleep(`tick ${i}`, 3_600_000).catch(count);
    });
    f.work();
    await job.submit(null);
    await eventually(() => rounds === 1000);
    await sleep(20);
    assert.equal(rounds, 1000);
  });

  test("unwinding does not end a race that a native timer is about to win", async (t) => {
    const f = new Fixture(t, [node()]);
    const job = f.app.job(f.kind, { version: 1 }, async (run) => {
      const first = await Promise.race([run.waitFor<string>("never"), sleep(400, "timeout")]);
      return run.step("report", () => first);
    });
    f.work();
    assert.equal(await job.result((await job.submit(null)).id), "timeout");
  });
});
