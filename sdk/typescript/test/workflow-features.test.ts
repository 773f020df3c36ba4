// What jobs can do, inside workflows and against a real node.
import assert from "node:assert/strict";
import { Console } from "node:console";
import { randomUUID } from "node:crypto";
import { test } from "node:test";
import {
  type Ending,
  jobLog,
  PauseKey,
  quietInReplay,
  type Run,
  Snooze,
  type Step,
  Transcript,
  type WorkflowRun,
} from "holdfast-sdk";
import { z } from "zod";
import { codeOf, deferred, eventually } from "./helpers.js";
import { aborted, dayMs, decline, Harness, nameOf, stall } from "./workflow-helpers.js";

const observed: { id: string; event: string }[] = [];
const observe = ({ id }: Run, name = "attempt") => ({
  end: ({ outcome }: Ending) => observed.push({ id, event: `${name} ${outcome}` }),
});
const eventsOf = (id: string) => observed.filter((each) => each.id === id).map(({ event }) => event);
const submitted: (string | undefined)[] = [];
const h = new Harness({
  hooks: [{ attempt: observe, step: observe, submit: () => ({ end: ({ id }) => submitted.push(id) }) }],
});
const { app, service } = h;

async function textOf(id: string, stream: string): Promise<string> {
  const transcript = new Transcript();
  for await (const chunk of app.follow(id, stream)) transcript.add(chunk);
  return transcript.toString();
}

async function trip(run: WorkflowRun): Promise<string> {
  try {
    return await run.timeout("booking", 3 * dayMs, async () => {
      await Promise.all([service.step(run, "hotel"), service.step(run, "flight")]);
      return run.waitFor("confirmed", { schema: z.string() });
    });
  } catch (error) {
    await run.cleanup(() => service.step(run, "release"));
    throw error;
  }
}

const order = app.workflow("order", { input: z.object({ id: z.string().default(randomUUID) }) }, async (run, input) => {
  const first = await run.step("id", () => input.id);
  await run.sleep("nap", dayMs);
  return first === input.id;
});

test("a suspension runs no cleanup, and a signal that does not match is skipped", async () => {
  const id = await h.start(trip);
  await h.suspended(id);
  await app.signal(id, "confirmed", 17);
  await app.signal(id, "confirmed", "yes");
  assert.equal(await app.result(id), "yes");
  assert.deepEqual(service.effects, ["hotel", "flight"]);
});

test("a failure gives up its sibling", async () => {
  service.stalled = ["hotel"];
  service.down = ["flight"];
  const id = await h.start(trip);
  assert.match(await h.failure(id), /^declined/);
  assert.deepEqual(service.effects, ["hotel", "flight", "release"]);
  const [interruption] = await h.entries(id, "interrupted");
  assert.deepEqual([interruption?.name, interruption?.turn], ["hotel", 1]);
});

test("a timeout is durable, and final if it escapes", async () => {
  const id = await h.start(trip, { attempts: 5 });
  assert.match(await h.failure(id), /^workflow_timeout/);
  assert.equal((await app.get(id)).attempts, 2);
  assert.deepEqual(service.effects, ["hotel", "flight", "release"]);
});

test("a workflow that the CLI has submitted cleans up when it is canceled while suspended", async () => {
  h.work();
  await h.cli("submit", "workflow", "--id=from-cli", `--label=program=${h.running(trip).labels.program}`);
  await h.suspended("from-cli");
  await h.cancel("from-cli");
  assert.deepEqual(service.effects, ["hotel", "flight", "release"]);
  assert.equal(await h.warnings("from-cli"), "");
});

test("a forced cancellation runs no cleanup", async () => {
  service.stalled = ["hotel"];
  const id = await h.start(trip);
  await service.began("flight");
  await h.cli("cancel", id, "--force");
  await eventually(() => eventsOf(id).some((event) => event.startsWith("attempt")));
  assert.deepEqual(service.effects, ["hotel", "flight"]);
});

for (const [option, code] of [
  ["timeoutMs", "timeout"],
  ["attemptTimeoutMs", "attempt_timeout"],
] as const) {
  test(`the job's ${option} stops a step, and runs no cleanup`, async () => {
    service.stalled = ["hotel"];
    assert.match(await h.failure(await h.start(trip, { [option]: 300 })), new RegExp(`^${code}:`));
    assert.ok(!service.effects.includes("release"));
  });
}

test("an at-most-once job runs no workflow", async () => {
  assert.match(await h.failure(await h.start(trip, { once: true })), /cannot run at most once/);
  assert.deepEqual(service.effects, []);
});

test("an error that can be retried, and a snooze, end only the attempt", async () => {
  const program = async (run: WorkflowRun) => {
    await service.step(run, "pay");
    if (run.attempt === 1) throw new Error("bug");
    if (run.attempt === 2) throw new Snooze(dayMs);
    return run.attempt;
  };
  assert.equal(await h.result(program, { attempts: 2 }), 3);
  assert.deepEqual(service.effects, ["pay"]);
});

test("a step is retried after its timeout, with one key, unless it runs at most once", async () => {
  const keys: string[] = [];
  const slow = (step: Step) => {
    keys.push(step.idempotencyKey);
    return stall(step);
  };
  const result = await h.result(async (run) => [
    await run.step("retried", slow, { timeoutMs: 5, attempts: 3 }).catch(codeOf),
    await run.step("once", slow, { timeoutMs: 5, once: true }).catch(codeOf),
  ]);
  assert.deepEqual(result, ["step_timeout", "outcome_unknown"]);
  assert.deepEqual([keys.length, new Set(keys).size], [4, 2]);
});

for (const jitter of [undefined, false]) {
  test(`backoffs have jitter by default: ${jitter}`, async () => {
    const options = { attempts: 3, backoff: { firstMs: dayMs, factor: 1 }, jitter };
    const id = await h.start((run) => run.step("flaky", () => Promise.reject(new Error("down")), options));
    await h.failure(id);
    const retries = await h.entries(id, "retry");
    assert.equal(retries.length, 2);
    assert.equal(
      retries.some(({ delay_ms }) => delay_ms !== dayMs),
      jitter ?? true,
    );
  });
}

test("a pause is free, and a budget holds", async () => {
  let requests = 0;
  const request = () => {
    if (++requests < 3) throw new PauseKey("model", 10);
  };
  const program = async (run: WorkflowRun) => {
    for (const name of ["first", "second"])
      await run.step(name, request, { limitKeys: ["model"], estimate: { tokens: 10 }, attempts: 3 });
  };
  assert.match(await h.failure(await h.start(program, { budget: { tokens: 15 } })), /^budget_exhausted.*second/);
  assert.equal(requests, 3);
});

test("a step waits for its budget, and is charged what it reports", async () => {
  const program = (run: WorkflowRun) =>
    run.step("model", () => run.reportUsage({ tokens: 7 }), { estimate: { tokens: 10 } });
  const id = await h.start(program, { budget: { tokens: 5 }, waitForBudget: true });
  await h.suspended(id);
  await app.raiseBudget(id, { tokens: 5 });
  await app.result(id);
  assert.deepEqual((await app.get(id)).usage, { tokens: 7 });
});

test("the limit keys of a job delay no retry for a busy branch", async () => {
  let runs = 0;
  const flaky = () => {
    runs++;
    if (runs === 1) throw new Error("unavailable");
    return runs;
  };
  const id = await h.start(
    (run) => run.abortable(() => Promise.race([run.step("stall", stall), run.step("flaky", flaky)])),
    { limitKeys: ["tenant"], attempts: 2 },
  );
  assert.equal(await app.result(id), 2);
});

test("a step that is given up pays for its usage, and frees its permit", async () => {
  await app.limits.set("single", { concurrency: 1 });
  const options = { limitKeys: ["single"] };
  const id = await h.start(async (run) => {
    const model = async (step: Step) => {
      run.reportUsage({ tokens: 3 });
      await app.signal(run.id, "stop");
      await stall(step);
    };
    await run.abortable(() => Promise.race([run.step("model", model, options), run.waitFor("stop")]));
    return service.step(run, "next", options);
  });
  assert.equal(await app.result(id), "next");
  assert.deepEqual((await app.get(id)).usage, { tokens: 3 });
});

for (const [limitKeys, width] of [
  [[], 3],
  [["narrow"], 1],
] as const) {
  test(`the limits of a map and of its steps allow ${width} at once`, async () => {
    await app.limits.set("narrow", { concurrency: 1 });
    let active = 0;
    const widths = await h.result((run) => {
      const work = async () => {
        active++;
        await app.get(run.id);
        return active--;
      };
      return run.map("items", "abcde", () => run.step("work", work, { limitKeys }), { limit: 3 });
    });
    assert.equal(Math.max(...(widths as number[])), width);
  });
}

test("children, select, all and allSettled", async () => {
  const child = h.running((run, number: number) => number || run.step("fail", decline));
  const result = await h.result(async (run) => {
    const children = [0, 1, 2].map((number) => run.spawn(`child ${number}`, "workflow", number, child));
    const settled = await run.allSettled(children);
    await h.send(run, "go", "now");
    const go = run.onSignal("go");
    return [
      settled.map((each) => (each.status === "fulfilled" ? each.value : codeOf(each.reason))),
      await run.all(children).catch(codeOf),
      await run.select({ late: run.timer("late", dayMs), go }),
      await run.all([go, run.timer("soon", 10)]),
    ];
  });
  assert.deepEqual(result, [["declined", 1, 2], "declined", { key: "go", value: "now" }, ["now", null]]);
});

test("a child that is never awaited is stored", async () => {
  const child = h.running((run) => service.step(run, "mail"));
  await h.result((run) => void run.spawn("child", "workflow", null, { ...child, detached: true }));
  await service.began("mail");
});

test("a question expires, fails to be sent, is given up, or is asked again", async () => {
  const answers = ["maybe", true];
  const options = { schema: Boolean, withinMs: 2 * dayMs };
  const result = await h.result(async (run) => [
    await run.ask("expires", options).catch(codeOf),
    await run.ask("unsent", { ...options, send: decline }).catch(codeOf),
    await run.timeout("patience", dayMs, () => run.ask("given up", options)).catch(nameOf),
    await run.step("closed", async () => (await app.questions({ jobId: run.id }).next()).done),
    await run.ask("approve", ({ number }) => app.answer(run.id, answers.shift(), { number }), {
      ...options,
      schema: z.boolean(),
    }),
  ]);
  assert.deepEqual(result, ["no_answer", "declined", "TimeoutError", true, true]);
});

test("a question without a schema fails the job, whatever the workflow catches", async () => {
  const id = await h.start(async (run) => {
    // @ts-expect-error The types require a schema too.
    await run.ask("approve", { withinMs: dayMs }).catch(nameOf);
    await service.step(run, "pay");
  });
  assert.match(await h.failure(id), /^invalid_step: question "approve" has no schema/);
  assert.deepEqual(service.effects, []);
});

test("continue-as-new keeps unread signals", async () => {
  const program = async (run: WorkflowRun, total: number) => {
    assert.equal(await run.shouldContinueAsNew("long"), false);
    const number = await run.waitFor<number>("add");
    return number ? run.continueAsNew(total + number) : total;
  };
  const id = await h.start(program, {}, 0);
  for (const number of [1, 2, 0]) await app.signal(id, "add", number);
  assert.equal(await app.result(id), 3);
});

test("large inputs, steps, children and results", async () => {
  const large = "x".repeat(1_100_000);
  const echo = h.running((_run, text: string) => text);
  const program = async (run: WorkflowRun, text: string) => {
    if (text === large) return run.continueAsNew(`${text}!`);
    const [, second] = await Promise.all(["a", "b"].map((name) => run.step(name, () => text + name)));
    await run.sleep("nap", dayMs);
    return run.spawn("echo", "workflow", second, echo);
  };
  assert.ok((await h.result(program, {}, large)) === `${large}!b`);
});

test("a default that a schema generates stays the same", async () => {
  h.work();
  assert.equal(await order.result((await app.submit(order.kind, {})).id), true);
});

test("a replay repeats no log line, text or progress", async () => {
  const lines: string[] = [];
  const quiet = quietInReplay({ info: (line: string) => void lines.push(line) });
  const log = new Console(jobLog());
  let runs = 0;
  const id = await h.start(async (run) => {
    const say = (word: string) => {
      quiet.info(word);
      log.info(word);
      return run.stream("out").write(`${word} `);
    };
    for (const word of ["one", "two"]) {
      await say(word);
      await run.progress(word);
      await run.sleep(word, dayMs).finally(() => say("woken"));
    }
    await run.step("say", () => say("three"));
    const flaky = async () => {
      await run.stream("retried").write(`run ${++runs}`);
      await run.progress("last");
      if (runs === 1) throw new Error("down");
    };
    await run.step("flaky", flaky, { attempts: 2 });
    await run.sleep("nap", dayMs);
    await say("end");
  });
  await app.result(id);
  const words = ["one", "woken", "two", "woken", "three", "end"];
  assert.deepEqual(lines, words);
  assert.equal(await textOf(id, "out"), `${words.join(" ")} `);
  assert.equal(await textOf(id, "log"), `${words.join("\n")}\n`);
  assert.equal(await textOf(id, "retried"), "run 2");
  assert.equal((await app.get(id)).progress, "last");
});

test("hooks see each attempt, run of a step and child once", async () => {
  const child = h.running(() => null);
  submitted.length = 0;
  const id = await h.start(async (run) => {
    void run.spawn("child", "workflow", null, { ...child, detached: true });
    await run.scope("cart", () => service.step(run, "pay"));
    await run.sleep("nap", dayMs);
    await run.abortable(() => Promise.all([run.step("slow", stall), run.step("ship", decline)])).catch(codeOf);
  });
  await app.result(id);
  await eventually(() => eventsOf(id).includes("attempt completed"));
  assert.deepEqual(eventsOf(id), [
    "cart/pay completed",
    "attempt waiting",
    "ship failed",
    "slow cancelled",
    "attempt completed",
  ]);
  assert.deepEqual(
    submitted.map((each) => typeof each),
    ["string", "string"],
  );
});

test("a test worker finds a step that changes a variable", async () => {
  const id = await h.start(async (run) => {
    let total = 0;
    await run.step("add", () => ++total);
    return total;
  });
  assert.match(await h.failure(id), /a second run of the workflow differs/);
});

for (const once of [false, true]) {
  test(`a lost lease aborts a step, and the workflow sees nothing of it, once: ${once}`, async () => {
    const seen = new Set<number>();
    const program = (run: WorkflowRun) => {
      // The node would take a release for the worker's own, and not report the lease as lost.
      const revoke = () => h.revokeLease(run.id, { failure: { code: "revoked", message: "revoked" } });
      const pay = (step: Step) => (run.attempt === 1 ? revoke().then(() => stall(step)) : "paid");
      return run
        .step("pay", pay, { once })
        .catch(codeOf)
        .finally(() => seen.add(run.attempt));
    };
    const id = await h.start(program, { attempts: 2 });
    assert.equal(await app.result(id), once ? "outcome_unknown" : "paid");
    await eventually(() => eventsOf(id).includes("attempt lost"));
    assert.ok(!seen.has(1));
  });
}

test("a shutdown keeps the result of a step that finishes, and runs no cleanup", async () => {
  service.stalled = ["hotel"];
  const pay = async (step: Step) => {
    service.effects.push("pay");
    await aborted(step);
    return "paid";
  };
  const id = await h.start((run) => Promise.all([run.step("pay", pay, { once: true }), trip(run)]));
  await service.began("pay");
  await service.began("flight");
  await h.stopWorker();
  service.repair();
  await app.signal(id, "confirmed", "yes");
  h.work();
  assert.deepEqual(await app.result(id), ["paid", "yes"]);
  assert.deepEqual(service.effects.sort(), ["flight", "hotel", "hotel", "pay"]);
});

test("no step starts until one that was given up counts as hung", async (t) => {
  await h.stopWorker();
  process.env.HOLDFAST_TEST_GRACE_MS = "100";
  h.work();
  delete process.env.HOLDFAST_TEST_GRACE_MS;
  const stuck = deferred();
  t.after(() => {
    stuck.resolve();
    return h.stopWorker();
  });
  const id = await h.start(async (run) => {
    const stubborn = () => app.signal(run.id, "stop").then(() => stuck.promise);
    await run.abortable(() => Promise.race([run.step("stubborn", stubborn), run.waitFor("stop")]));
    return run.step("fallback", () => h.warnings(run.id));
  });
  assert.match(String(await app.result(id)), /^step_hung: step "stubborn" still runs/);
  assert.match((await h.entries(id, "interrupted"))[0]?.error?.message ?? "", /still running/);
});
