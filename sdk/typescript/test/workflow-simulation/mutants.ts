// Each mutant breaks one rule of the engine, and the oracle has to notice.
import type { Reply } from "../../src/transport/channel.js";
import { Encoded, Execution, Meter, Runner, Steps, Workflow, WorkflowFuture } from "./engine.js";
import { type Advance, emptyStatus, type Finish, SimulatedNode } from "./node.js";
import { range } from "./random.js";
import { batchOf } from "./scenario.js";
import { SimulatedHost } from "./worker.js";

interface Mutant {
  /** What the oracle has to report, and a seed with which it does. */
  problem: string;
  seed: number;
  scenario?: typeof batchOf;
  /** Returns a function that undoes the change. */
  apply: () => () => void;
}

type Method = (...args: never[]) => unknown;

/** Replaces a method with a function that also gets the receiver and the original. */
function replacing<Name extends string, Owner extends Record<Name, Method>>(
  { prototype }: { prototype: Owner },
  name: Name,
  replacement: (self: Owner, original: Owner[Name], ...args: Parameters<Owner[Name]>) => unknown,
): Mutant["apply"] {
  return () => {
    const original = prototype[name];
    Reflect.set(prototype, name, function (this: Owner, ...args: Parameters<Owner[Name]>) {
      return replacement(this, original.bind(this) as Owner[Name], ...args);
    });
    return () => Reflect.set(prototype, name, original);
  };
}

function editingRequests(edit: (request: Partial<Advance> & Finish) => void): Mutant["apply"] {
  return replacing(SimulatedHost, "request", (_, request, method, fields) => {
    edit(fields);
    return request(method, fields);
  });
}

const wrongRows = "the SQL rows are not those that were delivered";
const unconfirmedWrites = new WeakMap<SimulatedHost, Promise<Reply>>();

export const mutants: Record<string, Mutant> = {
  "an input is delivered before it is stored": {
    problem: "a replay saw something else",
    seed: 0,
    apply: replacing(SimulatedHost, "request", async (host, request, method, fields) => {
      await unconfirmedWrites.get(host);
      const { records = [], turns } = fields as Partial<Advance>;
      const reply = request(method, fields);
      if (!turns || records.length === 0 || !records.every(({ result }) => result)) return reply;
      unconfirmedWrites.set(host, reply);
      const recorded = records.map(({ path }) => ({ path, type: "step", done: true, sequence: 0 }));
      return { ...emptyStatus("running"), recorded, turns: { ...turns, at_ms: host.now() } };
    }),
  },
  "inputs are delivered in another order than the stored one": {
    problem: "a replay saw something else",
    seed: 96,
    apply: replacing(SimulatedHost, "advance", async (_, advance, ...args) => {
      const { turns, ...status } = await advance(...args);
      return { ...status, turns: turns && { ...turns, inputs: turns.inputs.toReversed() } };
    }),
  },
  "a wait that has lost a select takes a signal": {
    problem: "a signal did not reach its caller",
    seed: 92,
    apply: replacing(Runner, "select", (_, select, futures) => {
      void Promise.allSettled(Object.values(futures));
      return select(futures);
    }),
  },
  "a wait that has lost a race takes a signal": {
    problem: "a signal did not reach its caller",
    seed: 9,
    apply: replacing(WorkflowFuture, "wait", (_, wait) => wait()),
  },
  "giving up is not recorded": {
    problem: "the journal does not say how a step ended",
    seed: 0,
    apply: editingRequests((request) => {
      request.records = request.records?.map((record) => (record.interrupted ? { path: "", warning: {} } : record));
    }),
  },
  "giving up does not abort the function": {
    problem: "a step was given up but not aborted",
    seed: 0,
    apply: replacing(Execution, "interrupt", () => undefined),
  },
  "giving up does not wait for the function": {
    problem: "a step overtook one that was given up",
    seed: 3,
    apply: replacing(Steps, "stopGivenUp", (steps, stopGivenUp) => {
      stopGivenUp();
      for (const run of steps.unwinding) run.hung = true;
      steps.undos.givenUp.clear();
      stopGivenUp();
    }),
  },
  "giving up keeps the permit": {
    problem: "a permit was left",
    seed: 2,
    apply: replacing(Meter, "release", () => undefined),
  },
  "a SQL step commits without asking": {
    problem: wrongRows,
    seed: 5,
    apply: replacing(Execution, "beforeCommit", (run) => {
      run.mayCommit = true;
    }),
  },
  "a commit is not the next input": {
    problem: wrongRows,
    seed: 5,
    apply: replacing(Execution, "beforeCommit", async (run, beforeCommit) => {
      await beforeCommit();
      run.beforeWrite();
    }),
  },
  "rows are not read after a replay": {
    problem: wrongRows,
    seed: 2,
    apply: replacing(Execution, "recover", () => undefined),
  },
  "rows are read without their locks": {
    problem: wrongRows,
    seed: 2,
    apply: replacing(SimulatedHost, "sqlStep", (host, sqlStep, db, call) => {
      const step = sqlStep(db, call);
      step.find = () => {
        const row = host.trial.database.rows.get(host.keyOf(call.path));
        return Promise.resolve(row && new Encoded(row.result));
      };
      return step;
    }),
  },
  "a cancellation interrupts a cleanup": {
    problem: "a cleanup did not reach its end",
    seed: 1,
    apply: replacing(Runner, "cleanup", (run, _, fn) => run.abortable(fn)),
  },
  "a suspension is an ordinary cancellation": {
    problem: "workflow code ran after the end of its attempt",
    seed: 0,
    apply: replacing(Workflow, "close", (workflow, close) => workflow.takeTurn(() => workflow.cancel("")).then(close)),
  },
  "a continue ignores the calls in its way": {
    problem: "an attempt failed: { code: 'replay_diverged'",
    seed: 6,
    apply: editingRequests(({ workflow }) => delete workflow?.obstacle),
  },
  "a continue discards the calls in its way": {
    problem: "the last replay lacks an effect",
    seed: 9,
    apply: replacing(SimulatedHost, "request", (host, request, method, fields) => {
      const { workflow } = fields as Finish;
      const first = host.journal.get(workflow?.obstacle ?? "");
      if (workflow && first) {
        workflow.discard.push(...range(first.sequence, host.trial.node.journal.entries.length));
        delete workflow.obstacle;
      }
      return request(method, fields);
    }),
  },
  "a continue reruns an at-most-once step that was given up": {
    problem: "an at-most-once step ran again",
    seed: 171,
    apply: editingRequests(({ records = [] }) => {
      for (const record of records) if (record.interrupted) delete record.settlement;
    }),
  },
  "a rerun withdraws every failure": {
    problem: "a rerun repeated a step that it does not name",
    seed: 2,
    scenario: batchOf,
    apply: replacing(SimulatedNode, "continueJob", (_, continueJob, start, includeOnce) =>
      continueJob(Array.isArray(start) ? ["*"] : start, includeOnce),
    ),
  },
  "the newest kept outcome is delivered first": {
    problem: "a race has another winner",
    seed: 0,
    scenario: batchOf,
    apply: replacing(Workflow, "storedOutcome", (_, storedOutcome, call) => {
      const outcome = storedOutcome(call);
      return outcome && { ...outcome, sequence: -outcome.sequence };
    }),
  },
};
