// Selects and counts jobs.
import { inspect, types } from "node:util";
import type { CallOptions } from "../jobs/options.js";
import { jobOfRecord, type ProcessRecord } from "../jobs/record.js";
import { checkNames, listed } from "../transport/registry.js";
import type { Transport } from "../transport/transport.js";
import type { Job } from "../values/job.js";

/** A job must match all of the fields that are given. */
export interface JobFilter {
  /** The default is `running`, which is every unfinished job, or `any` with a finish time. */
  state?: Job["state"] | "any";
  /** What an unfinished job is doing. The client applies it, to all jobs that match the rest. */
  phase?: "queued" | "running" | "waiting" | "backing_off";
  kind?: string;
  labels?: Record<string, string>;
  /** The code of the final failure, or of the attempt or step that is being retried. */
  code?: string;
  idPrefix?: string;
  /** The ID of the parent, or of the job that was retried. */
  causedBy?: string;
  /** The ID of the worker that holds the lease. */
  worker?: string;
  /** 0 selects the jobs that a handler without a version has begun, and no new ones. */
  handlerVersion?: number;
  /** Omits children, except detached ones. */
  roots?: boolean;
  /** Only jobs that are failing, or that no worker has picked up for an hour. */
  stuck?: boolean;
  /** Each period includes its start, and excludes its end. */
  submittedSince?: Date;
  submittedUntil?: Date;
  finishedSince?: Date;
  finishedUntil?: Date;
  /** Sorts in descending order, instead of by ID. Each page of 500 then scans all jobs. */
  order?: "newest" | "finished" | "duration" | "attempts";
  /** How many jobs to yield at most. */
  limit?: number;
}

/** Counts the unfinished jobs of a kind. */
export interface QueueStatus {
  /** They need only a worker. */
  ready: number;
  running: number;
  /** All the others: they are suspended, delayed, backing off or throttled. */
  waiting: number;
  /** The waiting jobs that would be ready but for a limit or a pause. */
  throttled: number;
  /** The jobs whose last attempt failed, or that are retrying a step. */
  failing: number;
  /** When the oldest ready job was submitted. */
  oldestReadyAt?: Date;
}

/** The names that the registry has for the fields of a filter. */
const plainFields = {
  state: "status",
  kind: "kind",
  labels: "labels",
  code: "code",
  idPrefix: "id_prefix",
  causedBy: "caused_by",
  worker: "owner",
  handlerVersion: "handler_version",
  roots: "roots",
  stuck: "stuck",
} as const;
const timeFields = {
  submittedSince: "registered_since_ms",
  submittedUntil: "registered_until_ms",
  finishedSince: "ended_since_ms",
  finishedUntil: "ended_until_ms",
} as const;
const choices = {
  state: ["running", "completed", "failed", "cancelled", "abandoned", "any"],
  phase: ["queued", "running", "waiting", "backing_off"],
  order: ["newest", "finished", "duration", "attempts"],
};

type ViewedRecord = ProcessRecord & Required<Pick<ProcessRecord, "view">>;

/** @internal */
export async function* listJobs(
  transport: Transport,
  wanted: JobFilter & CallOptions,
): AsyncGenerator<Job, void, undefined> {
  check(wanted);
  const { phase, order, signal } = wanted;
  const filter = registryFilter(wanted);
  const query = { filter, order: order === "finished" ? "ended" : order };
  const [method, request] = order ? ["SearchProcesses", { query }] : ["ListProcesses", { filter }];
  let left = wanted.limit ?? Infinity;
  if (left === 0) return;
  for await (const record of listed<ViewedRecord>(transport, method, request, "records", signal)) {
    if (phase && record.view.phase !== phase) continue;
    yield jobOfRecord(record);
    if (--left === 0) return;
  }
}

function check(wanted: JobFilter): void {
  checkNames("jobs", wanted, [...Object.keys(plainFields), ...Object.keys(timeFields), "phase", "order", "limit"]);
  // Either would match more jobs than the caller means, who may be about to change them.
  for (const [name, value] of Object.entries(wanted)) {
    if (value === "") throw new TypeError(`${name} must not be empty: omit it to match all`);
  }
  if (Object.values<unknown>(wanted.labels ?? {}).includes(undefined)) {
    throw new TypeError("a label must not be undefined");
  }
  for (const [name, known] of Object.entries(choices)) {
    const value = wanted[name as keyof typeof choices];
    if (value !== undefined && !known.includes(value)) {
      throw new RangeError(`${name} must be one of ${known.join(", ")}, got ${inspect(value)}`);
    }
  }
  const { limit = 0, handlerVersion = 0 } = wanted;
  // JSON would turn NaN into null, which matches all.
  if (!Number.isInteger(handlerVersion) || handlerVersion < 0) {
    throw new RangeError(`handlerVersion must be 0 or a handler's version, got ${inspect(handlerVersion)}`);
  }
  if (!Number.isInteger(limit) || limit < 0) {
    throw new RangeError(`limit must be a number of jobs, got ${inspect(limit)}`);
  }
}

function registryFilter(wanted: JobFilter): object {
  const filter: Record<string, unknown> = {};
  for (const [name, field] of Object.entries(plainFields)) filter[field] = wanted[name as keyof typeof plainFields];
  for (const [name, field] of Object.entries(timeFields)) {
    const time = wanted[name as keyof typeof timeFields];
    if (time === undefined) continue;
    if (!types.isDate(time) || Number.isNaN(time.getTime())) {
      throw new TypeError(`${name} must be a valid Date, got ${inspect(time)}`);
    }
    filter[field] = Math.max(1, time.getTime()); // 0 would mean no bound
  }
  return filter;
}

interface WorkCount extends Pick<QueueStatus, "ready" | "running" | "waiting" | "failing"> {
  kind: string;
  held_back?: number;
  oldest_ready_ms?: number;
}

/** @internal */
export async function countJobs(
  transport: Transport,
  signal: AbortSignal | undefined,
): Promise<Map<string, QueueStatus>> {
  const { counts } = await transport.call<{ counts: WorkCount[] }>("WorkCounts", {}, signal);
  const queues = new Map<string, QueueStatus>();
  for (const { kind, ready, running, waiting, failing, held_back = 0, oldest_ready_ms } of counts) {
    const oldestReadyAt = oldest_ready_ms ? new Date(oldest_ready_ms) : undefined;
    queues.set(kind, { ready, running, waiting, throttled: held_back, failing, oldestReadyAt });
  }
  return queues;
}
