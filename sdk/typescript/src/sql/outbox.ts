// Submits and signals that are rows in the application's own transaction. Spec 14.1 and 14.3.
import { setTimeout as sleep } from "node:timers/promises";
import type { Client } from "../client/client.js";
import type { Hooks } from "../client/hooks.js";
import { encodeInput, type JobDefinition } from "../jobs/definition.js";
import { Observation, type Submission } from "../jobs/observation.js";
import { type CallOptions, jobSpec, type SubmitOptions, withDefaults } from "../jobs/options.js";
import type { Logger } from "../runtime/logger.js";
import { HoldfastError, JobFailedError } from "../values/errors.js";
import { type Job, newJobId } from "../values/job.js";
import { encode, type Encoded, stringify } from "../values/json.js";
import { changeOf, rejectChange } from "../values/round-trip.js";
import { validate } from "../values/schema.js";
import { explainMissingSchema, isPool, type Query, type Queryable, select } from "./database.js";
import { validateJob, validateSignal } from "./validation.js";

// The row that it returns shows that the query function has run it.
const insertRow = `INSERT INTO holdfast_outbox (job_id, kind, signal, payload, options)
  VALUES ($1, $2, $3, $4, $5) RETURNING 1 AS written`;
const findSubmit = `SELECT 'pending' AS state, '' AS code, '' AS message, 0 AS seq, now()::text AS began
  FROM holdfast_outbox WHERE job_id = $1 AND kind IS NOT NULL
  UNION ALL
  SELECT 'rejected', error_code, error_message, seq, ''
  FROM holdfast_outbox_rejected WHERE job_id = $2 AND kind IS NOT NULL AND NOT superseded
  ORDER BY state, seq DESC LIMIT 1`;

const firstPauseMs = 5;
const longestPauseMs = 250;

/**
 * The transactional outbox in a PostgreSQL database. A submit or signal is a row, which takes effect exactly once
 * if its transaction commits, and otherwise not at all. `holdfast outbox run` delivers the rows to the cluster.
 */
export class Outbox {
  readonly #db: Queryable;
  readonly #client: Client;
  readonly #logger: Logger;
  readonly #hooks: readonly Hooks[];
  readonly #query: Query = (text, values) => {
    const db = this.#db;
    return typeof db === "function" ? db(text, values) : db.query(text, values);
  };

  /** @internal */
  constructor(db: Queryable, client: Client, logger: Logger, hooks: readonly Hooks[]) {
    if (typeof db !== "function" && typeof (db as Partial<typeof db> | undefined)?.query !== "function") {
      throw new TypeError("the outbox needs a client of pg, or a function that runs a query");
    }
    this.#db = db;
    this.#client = client;
    this.#logger = logger;
    this.#hooks = hooks;
  }

  /**
   * Writes a job into the transaction, and returns its ID. It needs no connection to the cluster, and throws
   * before it writes anything if the job is invalid.
   */
  submit<Input>(job: JobDefinition<Input>, input: NoInfer<Input>, options?: SubmitOptions): Promise<string>;
  submit(kind: string, input?: unknown, options?: SubmitOptions): Promise<string>;
  async submit(job: JobDefinition | string, input?: unknown, own?: SubmitOptions): Promise<string> {
    const { kind, options: defaults } = typeof job === "string" ? { kind: job, options: undefined } : job;
    const encoded = await encodeInput(kind, input, defaults);
    const given = withDefaults(defaults, own);
    const options = { ...given, id: given.id || newJobId(kind), labels: { ...given.labels } };
    const { id, labels } = options;
    const submission: Submission = Observation.begin(this.#hooks, this.#logger, (hooks) =>
      hooks.submit?.({ kind, labels }),
    );
    try {
      const spec = stringify({ ...jobSpec(kind, encoded, options), id: undefined, kind: undefined, input: undefined });
      validateJob(kind, encoded, options);
      await this.#insert(id, kind, null, encoded, spec);
    } catch (error) {
      submission.end({ error });
      throw error;
    }
    submission.end({ id });
    return id;
  }

  /** Writes a signal into the transaction. It is delivered after the job's submit, and follows that if it is merged. */
  async signal(id: string, name: string, value?: unknown): Promise<void> {
    const encoded = encode(value);
    rejectChange(`the signal "${name}"`, changeOf(value));
    validateSignal(id, name, encoded);
    await this.#insert(id, null, name, encoded, "{}");
  }

  async #insert(id: string, kind: string | null, signal: string | null, payload: Encoded, options: string) {
    if (this.#client.checking) {
      const message = "a write to the outbox is not allowed during a deploy check or replay test";
      throw new HoldfastError("PermissionDenied", message, { definite: true });
    }
    if (isPool(this.#db)) {
      throw new TypeError("a pool would commit the row by itself: pass the client that has begun the transaction");
    }
    const values = [id, kind, signal, payload.text, options];
    const rows = await select(this.#query, insertRow, values).catch(explainMissingSchema);
    if (rows.length === 0) throw new TypeError("the query function must resolve with the rows of its statement");
  }

  /**
   * Waits until a committed submit has reached the cluster, and returns the ID to use there, as for `follow`. That is
   * another job's ID after a merge. If the row was rejected, it throws the cluster's {@link HoldfastError}.
   */
  async delivered(id: string, options: CallOptions = {}): Promise<string> {
    const job = await this.#afterDelivery(id, options, (each) => this.#client.get(each, options));
    return job.id;
  }

  /**
   * Like `Holdfast.wait`, for an ID from `submit` whose transaction has committed. It waits for the delivery, and
   * follows a merge into another job. If the row was rejected, it throws the cluster's {@link HoldfastError}.
   */
  async wait(id: string, options: CallOptions = {}): Promise<Job> {
    return this.#afterDelivery(id, options, (each) => this.#client.wait(each, options));
  }

  async #afterDelivery(id: string, { signal }: CallOptions, read: (id: string) => Promise<Job>): Promise<Job> {
    await this.#awaitDelivery(id, signal);
    try {
      return await read(id);
    } catch (error) {
      if (!(error instanceof HoldfastError) || !error.mergedInto) throw error;
      return { ...(await read(error.mergedInto)), duplicate: true };
    }
  }

  /** Like `wait`, but it returns the result, and throws a {@link JobFailedError} unless the job completes. */
  result<Result>(job: JobDefinition<never, Result>, id: string, options?: CallOptions): Promise<Result>;
  result(id: string, options?: CallOptions): Promise<unknown>;
  async result(first: JobDefinition<never> | string, second?: string | CallOptions, third?: CallOptions) {
    const [schema, id, options] =
      typeof first === "string" ? [undefined, first, second] : [first.options.result, second, third];
    const job = await this.wait(id as string, options as CallOptions | undefined);
    if (job.state !== "completed") throw new JobFailedError(job);
    return validate(schema, job.result ?? null);
  }

  async #awaitDelivery(id: string, signal: AbortSignal | undefined): Promise<void> {
    type Row = { state: "pending" | "rejected"; code: string; message: string; began: string };
    let began: string | undefined;
    for (let pauseMs = firstPauseMs; ; pauseMs = Math.min(2 * pauseMs, longestPauseMs)) {
      signal?.throwIfAborted();
      const [row] = await select<Row>(this.#query, findSubmit, [id, id]).catch(explainMissingSchema);
      if (!row) return;
      if (row.state === "rejected") throw new HoldfastError(row.code, row.message, { definite: true });
      // It would see its own row, or its snapshot of one, for ever.
      if (row.began === began)
        throw new TypeError("cannot wait for a job inside a transaction: commit, and use the pool");
      began = row.began;
      await sleep(pauseMs, undefined, { signal }).catch(() => undefined);
    }
  }
}
