import type { Job } from "../values/job.js";
import { encode, type Encoded, maxLargeBytes } from "../values/json.js";
import { changeOf, changeThrough, rejectChange } from "../values/round-trip.js";
import type { Schema } from "../values/schema.js";
import type { CallOptions, JobOptions, ScheduleOptions, SignalOrSubmitOptions, SubmitOptions } from "./options.js";

/** The schemas of a kind of job, and the default options of its jobs. */
export interface DefinitionOptions extends JobOptions {
  input?: Schema;
  result?: Schema;
  /**
   * The version of the handler, from 1 to 1,000. It makes the jobs that this handler starts strict: a replay
   * that does not make the recorded calls stops, instead of taking another path. See `Run.handlerVersion`.
   */
  version?: number;
  /**
   * Lets `holdfast job check` replay the kind's unfinished jobs. No step's function runs in a check. The code outside
   * of steps does, with real inputs, and so do `catch` and `finally`. Set it only if that code changes nothing.
   */
  checkable?: boolean;
  /**
   * Keeps a suspended workflow in its worker for up to a minute, so that the next attempt there resumes it instead of
   * replaying it. Use it for large maps and long loops. Such a workflow must not hold a lock, a fencing token or a
   * resource of a hook across a wait. The default is false, and a plain job cannot set it.
   */
  keepInMemory?: boolean;
}

/** A kind of job, with the type that it is submitted with and the type in which its result is read. */
export interface JobDefinition<Input = unknown, Result = unknown> {
  readonly kind: string;
  /** @internal */
  readonly options: DefinitionOptions;
  /** Like `Holdfast.submit`, but it checks the input and applies the default options. */
  submit(input: Input, options?: SubmitOptions & CallOptions): Promise<Job>;
  submitMany(jobs: Iterable<SubmitOptions & { input: Input }>, options?: CallOptions): Promise<Job[]>;
  /** Like `Holdfast.signalOrSubmit`, but it checks the input and applies the default options. */
  signalOrSubmit(
    key: string,
    input: Input,
    name: string,
    value?: unknown,
    options?: SignalOrSubmitOptions,
  ): Promise<Job>;
  /** Like `Holdfast.result`, but it checks the result. */
  result(id: string, options?: CallOptions): Promise<Result>;
  /**
   * Declares a cron schedule, which is active while a worker of this application runs. `name` is the
   * prefix of the job IDs, and `cron` is like `0 3 * * *`, `TZ=Europe/Berlin 0 3 * * *` or `@every 15m`.
   */
  schedule(name: string, cron: string, input: Input, options?: ScheduleOptions): void;
}

/** @internal Encodes and checks the input of a job. The schema sees it as the worker will, after JSON. */
export async function encodeInput(
  kind: string,
  input: unknown,
  { input: schema }: DefinitionOptions = {},
): Promise<Encoded> {
  const encoded = encode(input, maxLargeBytes);
  const change = schema ? await changeThrough(schema, input, encoded) : changeOf(input);
  rejectChange(`the input of a "${kind}" job`, change);
  return encoded;
}
