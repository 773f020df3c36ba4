// The snapshots and IDs of jobs.
import { randomBytes } from "node:crypto";
import type { Amounts } from "./amounts.js";
import type * as wire from "./wire.js";

/** A snapshot of a job. */
export interface Job {
  id: string;
  kind: string;
  /** `running` until the job has finished, even while it waits for a worker. */
  state: "running" | "completed" | "failed" | "cancelled" | "abandoned";
  result?: unknown;
  /** Why the job did not complete or, while it is running, its last failed attempt. */
  error?: { code: string; message: string };
  labels: Record<string, string>;
  submittedAt: Date;
  startedAt?: Date;
  finishedAt?: Date;
  /** How often it has been dispatched, including after suspensions. */
  attempts: number;
  failures: number;
  /** The submission was merged into this job, which held its unique or debounce key. */
  duplicate: boolean;
  /** Only `get` returns the input, the progress and the open questions. */
  input?: unknown;
  progress?: unknown;
  questions: { name: string; number: number; deadline?: Date }[];
  /** What the job is doing. Only `get` and `jobs` return it. */
  view?: {
    phase: "queued" | "running" | "waiting" | "backing_off" | "finished";
    /** The worker that holds the job's lease. */
    holder?: string;
    /** What it is waiting for, such as a `signal`, an `answer`, `children`, a `time`, a `retry` or a `limit`. */
    waits: { type: string; name: string; count: number; until?: Date }[];
  };
  /** What its steps have been charged, if anything. */
  usage?: Amounts;
  /** The same, plus the steps of its attached descendants. */
  treeUsage?: Amounts;
  /** The budgets that it shares, nearest first, if any. The result of a submission omits them. */
  budgets?: {
    /** The job that was given the budget. */
    jobId: string;
    /** It includes what `raiseBudget` has added. */
    total: Amounts;
    spent: Amounts;
    /** The estimates of the steps that are running. */
    reserved: Amounts;
    /** The job was given `waitForBudget`. */
    wait: boolean;
    /** Steps are waiting until the budget is raised. */
    exhausted: boolean;
  }[];
  /** The job that got the unread signals of `signalOrSubmit` when this one completed. */
  successor?: string;
  /** The kind of its failure handler. */
  onFailure?: string;
  /** The ID of the job that handles its failure, once the cluster has created that job. */
  failureJob?: string;
  /** The ID of the job whose failure this one handles. */
  failureOf?: string;
}

/** @internal */
export function jobOf(fields: wire.Job): Job {
  const {
    submitted_at_ms,
    started_at_ms,
    finished_at_ms,
    questions,
    view,
    usage,
    budgets = [],
    successor,
    on_failure,
    failure_handler,
    failure_of,
    ...job
  } = fields;
  const date = (ms: number) => (ms > 0 ? new Date(ms) : undefined);
  return {
    ...job,
    submittedAt: new Date(submitted_at_ms),
    startedAt: date(started_at_ms),
    finishedAt: date(finished_at_ms),
    questions: questions.map(({ name, number, deadline_ms }) => ({ name, number, deadline: date(deadline_ms) })),
    view: view && {
      phase: view.phase,
      holder: view.holder || undefined,
      waits: view.waits.map(({ type, name, count, until_ms }) => ({ type, name, count, until: date(until_ms) })),
    },
    ...(usage && { usage: usage.own ?? {}, treeUsage: usage.tree ?? {} }),
    ...(budgets.length > 0 && { budgets: budgets.map(budgetOf) }),
    ...(successor && { successor }),
    ...(on_failure && { onFailure: on_failure }),
    ...(failure_handler?.process_id && { failureJob: failure_handler.process_id }),
    ...(failure_of && { failureOf: failure_of.process_id }),
  };
}

function budgetOf({ process_id, total, spent, reserved, wait = false, exhausted = false }: wire.Budget) {
  return { jobId: process_id, total, spent, reserved, wait, exhausted };
}

/** @internal Generates an ID in the format of package work: 9 letters of time, and 17 random ones. */
export function newJobId(kind: string): string {
  const letters = "234567ABCDEFGHIJKLMNOPQRSTUVWXYZ";
  const time = Array.from(Date.now().toString(32).padStart(9, "0"), (digit) => parseInt(digit, 32));
  return `${kind}-${[...time, ...randomBytes(17)].map((n) => letters.charAt(n % 32)).join("")}`;
}
