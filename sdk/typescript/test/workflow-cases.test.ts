// Everyday workflows on the simulated node: their endings, and how continues repair them.
import assert from "node:assert/strict";
import { test } from "node:test";
import { PermanentError } from "holdfast-sdk";
import pLimit from "p-limit";
import { day } from "./workflow-simulation/clock.js";
import { fromEnd } from "./workflow-simulation/journal.js";
import { range } from "./workflow-simulation/random.js";
import { check, plain, repaired } from "./workflow-simulation/stories.js";
import type { Scenario, Trial } from "./workflow-simulation/trial.js";
import { type Argument, type Calls, collect, type Options, tolerate } from "./workflow-simulation/world.js";

const minute = 60_000;
const [works, down, stalls, cancels] = [["works"], ["down"], ["stalls"], ["cancels"]];
const lateRetries = { backoff: { firstMs: 30_000 } };
const oneTry = { attempts: 1 };
/** The database loses some commits. */
const sql: Options = { kind: "sql", attempts: 9 };

function signalAfter(ms: number) {
  return ({ clock, node }: Trial) => clock.after(ms, () => node.signal());
}

function cancelAfter(ms: number) {
  return (trial: Trial) => trial.clock.after(ms, () => trial.cancel());
}

function stepInTime(calls: Calls, name: string, argument: Argument) {
  return calls.timeout(name, minute, () => calls.step(name, argument));
}

// A trip, in every ending.

const released = "[flight hotel release]";
const confirm = signalAfter(day);

function trip(flight = works, release = works) {
  return async (calls: Calls) => {
    try {
      return await calls.timeout("trip", 3 * day, async () => {
        await Promise.all([calls.step("flight", flight, lateRetries), calls.step("hotel")]);
        return calls.waitFor("confirmed").read();
      });
    } catch (error) {
      await calls.cleanup("undo", () => calls.step("release", release));
      throw error;
    }
  };
}

test("a trip is confirmed", () => check(trip(), "completed [flight hotel]", { clients: confirm }));

for (const [cause, flight] of Object.entries({ "a failed booking": down, "a timeout": works })) {
  test(`a trip that is released after ${cause} cannot continue`, () =>
    check(trip(flight), `failed ${released}, rejected`, { starts: [plain] }));

  test(`a trip that is canceled during its release after ${cause} fails when continued`, () =>
    check(trip(flight, cancels), `canceled ${released}, failed [], rejected`));
}

test("a trip is canceled while suspended", () =>
  check(trip(), `canceled ${released}, rejected`, { starts: [plain], clients: cancelAfter(day) }));

test("a trip is canceled during a booking", () =>
  check(trip(cancels), `canceled ${released}, rejected`, { starts: [plain] }));

test("a failed release is continued", async () => {
  const story = `failed ${released}, failed [release], failed [release], rejected`;
  await check(trip(down, down), story, { starts: [plain, plain, plain] });
});

test("a trip continues from its first booking", async () => {
  const story = `failed ${released}, failed ${released}, completed [flight hotel]`;
  await check(trip(down), story, { starts: ["hotel", "hotel"], clients: confirm });
});

test("a continue from the flight keeps the released hotel", async () => {
  const story = `failed ${released}, failed [flight release], completed [flight]`;
  await check(trip(down), story, { starts: ["flight", "flight"], clients: confirm });
});

test("a continue from the wait confirms a released trip", async () => {
  const clients = (trial: Trial) => {
    if (trial.node.life === 2) confirm(trial);
  };
  await check(trip(), `failed ${released}, completed []`, { starts: ["confirmed"], clients });
});

// Sequential workflows.

test("a continue resumes at the failed step, also inside a timeout", async () => {
  const workflow = async (calls: Calls) => {
    await calls.step("a", works, sql);
    await calls.step("b", down);
    await calls.step("c");
  };
  const story = repaired("a b", "b", "b c");
  await check(workflow, story);
  await check((calls) => calls.timeout("all", minute, () => workflow(calls)), story);
});

test("a timeout that has escaped starts again", async () => {
  const workflow = async (calls: Calls) => {
    await calls.step("a");
    await stepInTime(calls, "b", stalls);
  };
  await check(workflow, repaired("a b", "b"));
});

test("a timeout that gives up no step starts again", async () => {
  const workflow = async (calls: Calls) => {
    await calls.timeout("polling", day, async () => {
      for (let i = 0; calls.run.now().getTime() < 15 * day; i++) await calls.sleep(`pause ${i}`, 0.4 * day);
    });
    await calls.step("b");
  };
  await check(workflow, repaired("", "", "b"));
});

test("a named timer keeps its deadline", async () => {
  const workflow = async (calls: Calls) => {
    const started = calls.run.now().getTime();
    await Promise.all([calls.sleep("month", 30 * day), calls.step("b", down)]);
    assert.equal(Math.floor((calls.run.now().getTime() - started) / day), 30);
  };
  await check(workflow, repaired("b", "b"));
});

test("a reaction to a failure needs a starting point", async () => {
  const workflow = async (calls: Calls) => {
    await calls.step("a");
    try {
      await calls.step("b", down);
    } catch (error) {
      await calls.step("refund");
      throw error;
    }
  };
  const story = "failed [a b refund], rejected, failed [b refund], completed [b]";
  await check(workflow, story, { starts: [plain, "b", "b"] });
});

test("a failed at-most-once step is not continued", async () => {
  // A crash may come between its permit and its function.
  const stories = ["failed [b], rejected", "failed [], rejected"];
  await check((calls) => calls.step("b", down, { kind: "once" }), stories, { starts: [plain] });
});

// A hundred items, of which three fail.

const items = range(0, 100);
const three = "a3 a41 a77";
const threeItems = "map/3/a map/41/a map/77/a";
const large = { size: "large" } as const;

function ifBad(item: number, argument: Argument): Argument {
  return [3, 41, 77].includes(item) ? argument : works;
}

function hundredSteps(calls: Calls, options?: Options) {
  return items.map((item) => calls.step(`a${item}`, ifBad(item, down), options));
}

const fanOuts: Record<string, Scenario["workflow"]> = {
  "collected errors": (calls) => collect(hundredSteps(calls)),
  "an error of its own": async (calls) => {
    const outcomes = await Promise.allSettled(hundredSteps(calls));
    if (outcomes.some(({ status }) => status === "rejected")) throw new PermanentError("some_failed");
  },
  "Promise.all": (calls) => Promise.all(hundredSteps(calls, lateRetries)),
  "run.abortable": (calls) => calls.run.abortable(() => Promise.all(hundredSteps(calls, lateRetries))),
  "ten retries": (calls) =>
    collect(items.map((item) => calls.step(`a${item}`, item % 10 ? ifBad(item, down) : ["flaky"]))),
  timeouts: (calls) => collect(items.map((item) => stepInTime(calls, `a${item}`, ifBad(item, stalls)))),
};

for (const [name, workflow] of Object.entries(fanOuts))
  test(`a continue repeats only the failed branches: ${name}`, () => check(workflow, repaired("many", three), large));

test("a continue repeats the steps that an early failure has given up", () =>
  check((calls) => Promise.all(hundredSteps(calls, oneTry)), repaired("many", "many"), large));

test("a continued branch runs its later steps", async () => {
  const workflow = (calls: Calls) =>
    collect(hundredSteps(calls, oneTry).map((first, item) => first.then(() => calls.step(`b${item}`))));
  await check(workflow, repaired("many", three, `${three} b3 b41 b77`), large);
});

test("branches with a limiter continue from the end", async () => {
  const workflow = (calls: Calls) => {
    const limit = pLimit(2);
    return collect(items.map((item) => limit(() => calls.step(`a${item}`, ifBad(item, down), oneTry))));
  };
  const story = `failed [many], rejected, failed [${three}], completed [${three}]`;
  await check(workflow, story, { ...large, starts: [plain, fromEnd, fromEnd] });
});

// Maps.

test("a continue repeats only the failed items", async () => {
  const runItem = (calls: Calls, item: number) => calls.step("a", ifBad(item, down));
  await check((calls) => calls.map("map", items, 10, runItem), repaired("many", threeItems), large);
});

test("a continue repeats only the items that have timed out", async () => {
  const runItem = async (calls: Calls, item: number) => {
    await calls.sleep("pause", 100);
    await stepInTime(calls, "a", ifBad(item, stalls));
  };
  await check((calls) => calls.map("map", items, 2, runItem), repaired("many", threeItems), large);
});

test("a timeout that an item has handled stays", async () => {
  const pay = (calls: Calls) => stepInTime(calls, "card", stalls).catch(() => calls.step("wallet"));
  const runItem = (calls: Calls, item: number) => (item === 0 ? calls.step("a", down) : pay(calls));
  await check((calls) => calls.map("map", [0, 1], 2, runItem), repaired("map/0/a map/1/card map/1/wallet", "map/0/a"));
});

test("items keep their running numbers", async () => {
  const workflow = async (calls: Calls) => {
    let sent = 0;
    await calls.map("map", [down, works], 1, async (inner, behavior) => {
      await inner.step("a", [...behavior, sent]);
      sent++;
    });
  };
  await check(workflow, repaired("map/0/a map/1/a", "map/0/a"));
});

test("the limit of a map holds in a continue", async () => {
  const runItem = (calls: Calls) => calls.timeout("a", 200_000, () => calls.step("a", ["alone", "down"], oneTry));
  await check((calls) => calls.map("map", range(0, 10), 1, runItem), repaired("many", "many"));
});

for (const limit of [1, 2]) {
  test(`nested maps with a limit of ${limit} repeat only the failed items`, async () => {
    const rows = [
      [down, works, down],
      [works, down],
      [works, works],
    ];
    const runCell = (calls: Calls, cell: Argument) => calls.step("a", limit === 1 ? ["alone", ...cell] : cell, oneTry);
    const runRow = (calls: Calls, row: Argument[]) => calls.map("cell", row, limit, runCell);
    const story = repaired("many", "row/0/cell/0/a row/0/cell/2/a row/1/cell/1/a");
    await check((calls) => calls.map("row", rows, limit, runRow), story);
  });
}

test("a branch that outlives its item is continued", async () => {
  const workflow = async (calls: Calls) => {
    const branches: Promise<unknown>[] = [];
    await calls.map("map", [0], 1, async (inner) => {
      branches.push(inner.step("late", down, oneTry));
      await inner.step("a");
    });
    await collect(branches);
  };
  await check(workflow, repaired("map/0/a map/0/late", "map/0/late"));
});

test("items that share a lock are continued, also beside an open wait", async () => {
  const workflow = async (calls: Calls) => {
    const lock = pLimit(1);
    await calls.map("map", [0, 1], 1, async (inner, item) => {
      // After the continue, this item has the slot, and the other one has the lock.
      if (item === 0) await inner.step("a", down);
      await lock(() => inner.step("b", down));
    });
  };
  const story = repaired("map/0/a map/1/b", "map/0/a map/1/b", "map/0/a map/0/b map/1/b");
  await check(workflow, story);
  await check((calls) => Promise.race([calls.waitFor("never").read(), workflow(calls)]), story);
});

// Giving up.

test("the steps of a race share a write", () =>
  check((calls) => Promise.race(["a", "b"].map((name) => calls.step(name, ["takes", 1000]))), "completed [a b]"));

test("a SQL step races with a timeout", async () => {
  const workflow = (calls: Calls) =>
    calls.timeout("debit", 100, () => calls.step("debit", ["takes", 10], sql)).catch(tolerate);
  await check(workflow, "completed [debit]");
});

test("a SQL step races with a cancellation", async () => {
  const stories = ["completed [debit]", "canceled [debit]"];
  await check((calls) => calls.step("debit", ["takes", 50], sql), stories, { starts: [], clients: cancelAfter(10) });
});

test("a signal stops a step, and the workflow then saves its work", async () => {
  const workflow = async (calls: Calls) => {
    const stop = new AbortController();
    const button = calls.waitFor("stop").read();
    void button.then(() => stop.abort());
    await calls.step("generate", stalls, { signal: stop.signal }).catch(tolerate);
    await calls.step("save");
  };
  await check(workflow, "completed [generate save]", { clients: signalAfter(minute) });
});

test("a fallback does not run after a cancellation", async () => {
  const workflow = (calls: Calls) => calls.step("card", cancels).catch(() => calls.step("wallet"));
  await check(workflow, "canceled [card]", { starts: [] });
});

test("a cancellation waits for the cleanup of another branch", async () => {
  const workflow = async (calls: Calls) => {
    const hold = calls.waitFor("never").read();
    void hold.finally(() => calls.cleanup("undo", () => calls.step("release", cancels)));
    await calls.sleep("pause", 100);
  };
  await check(workflow, "canceled [release]", { starts: [] });
});

test("a cleanup handles its own timeouts while it holds back another", async () => {
  const workflow = async (calls: Calls) => {
    const release = async () => {
      await calls.waitFor("released", minute).read();
      await calls.timeout("reminder", minute, () => calls.waitFor("released at last").read()).catch(tolerate);
      await calls.step("escalate");
    };
    await calls.timeout("all", minute / 2, () => calls.cleanup("undo", release)).catch(() => calls.step("late"));
  };
  await check(workflow, "completed [escalate late]");
});

test("a block that fails while it is canceled spares the cleanup, also that of another branch", async () => {
  const fail = () => Promise.reject(new PermanentError("half_booked"));
  const book = (calls: Calls) => calls.run.abortable(() => calls.step("book", cancels).finally(fail));
  const release = (calls: Calls) =>
    calls.cleanup("undo", async () => {
      await calls.run.abortable(() => calls.step("release", down)).catch(tolerate);
      await calls.step("escalate");
    });
  const hold = (calls: Calls) => calls.sleep("hold", day).finally(() => release(calls));
  const story = "canceled [book escalate release]";
  await check((calls) => book(calls).finally(() => release(calls)), story, { starts: [] });
  await check((calls) => Promise.all([hold(calls), book(calls)]), story, { starts: [] });
});

test("a signal that came in time wins even if no worker ran", async () => {
  const workflow = async (calls: Calls) => assert.ok(await calls.waitFor("go", 1000).read());
  await check(workflow, "completed []", { clients: signalAfter(999) });
});

test("a loop cannot swallow a suspension", async () => {
  const workflow = async (calls: Calls) => {
    const until = calls.run.now().getTime() + 2000;
    for (let i = 0; calls.run.now().getTime() < until; i++)
      await Promise.allSettled([calls.waitFor(`never ${i}`, 1000).read()]);
  };
  await check(workflow, "completed []");
});
