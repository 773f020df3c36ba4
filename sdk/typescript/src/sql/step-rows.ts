// The transactions of a SQL step. Spec 14.4.
import { setTimeout as sleep } from "node:timers/promises";
import type { LeasedAttempt } from "../jobs/attempt.js";
import { displayPath } from "../jobs/path.js";
import { Parked } from "../runtime/aborts.js";
import { patientTimeout, retryDelay } from "../runtime/time.js";
import { lost } from "../transport/channel.js";
import { isTransient } from "../transport/transport.js";
import { codes } from "../values/codes.js";
import { HoldfastError } from "../values/errors.js";
import { describe, isFinal } from "../values/failure.js";
import { Encoded, maxDepth, maxInlineBytes, unstorable } from "../values/json.js";
import type * as wire from "../values/wire.js";
import { type Database, explainMissingSchema, hasState, MissingSchemaError, type Query } from "./database.js";
import { isPool, select, transact } from "./database.js";

const currentXid = "pg_current_xact_id()::text";
const currentSettings = "current_setting('role') AS role, current_setting('search_path') AS path";
// With "local", a commit does not wait for synchronous standbys. holdfast_begin_step raises only "off", and an
// upgrade does not replace that function.
const raiseLocalCommit = `CASE current_setting('synchronous_commit')
  WHEN 'local' THEN set_config('synchronous_commit', 'on', true) END`;
// All columns are text, because an application may have replaced the driver's type parsers. The names of those
// that are read have one word, because it may also convert names to camelCase.
const beginStep = `SELECT existed::text, result, ${currentXid} AS xid, ${currentSettings}, ${raiseLocalCommit}
  FROM holdfast_begin_step($1, $2, $3)`;
const swapSettings = `WITH previous AS MATERIALIZED (SELECT ${currentSettings})
  SELECT role, path, set_config('role', $1, true) AS new_role, set_config('search_path', $2, true) AS new_path
  FROM previous`;
const checkResult = "SET CONSTRAINTS holdfast_step_has_result IMMEDIATE";
// It retains a shorter timeout of the application.
const limitStatements = `SELECT set_config('statement_timeout', ms, true) FROM (SELECT $1::text AS ms) AS step
  WHERE current_setting('statement_timeout')::interval NOT BETWEEN '1ms' AND (ms || 'ms')::interval`;
const readOrigin = "SELECT cluster_id AS cluster, fingerprint FROM holdfast_steps WHERE key = $1";
const touchRow = `WITH touched AS (
  UPDATE holdfast_steps SET job_id = job_id
  WHERE key = $1 AND current_setting('synchronous_standby_names') <> '' RETURNING 1
) SELECT * FROM touched`;
const findLostRun = `SELECT key FROM holdfast_steps
  WHERE job_id = $1 AND path = $2 AND cluster_id <> $3 AND created_at > to_timestamp($4::text::bigint / 1000.0)`;
// It matches no row in another transaction than the one that began the step.
const storeResult = `WITH stored AS (
  UPDATE holdfast_steps SET result = $1, cluster_id = $2, fingerprint = $3
  WHERE key = $4 AND ${currentXid} = $5 RETURNING 1
) SELECT * FROM stored`;

/** It leaves room for the rest of an entry in the journal, which must not depend on the value store. */
const maxResultBytes = maxInlineBytes - (8 << 10);
/** It is short, because the transaction holds a connection of the application meanwhile. */
const fenceTimeoutMs = 2000;
/** It outlasts the wait for a paused worker's lock, and ends that for a database that does not respond. */
const findTimeoutMs = 60_000;
const maxTransactions = 20;
const maxStatementMs = 2 ** 31 - 1;
/** A serialization failure, a deadlock, and Prisma's code for both. */
const conflictStates = ["40001", "40P01", "P2034"];
const inFailedTransaction = "25P02";
const committedWithoutResult = "2D000";

/** What gives access to the table. A multi-tenant function changes it. */
interface Settings {
  readonly role: string;
  readonly path: string;
}

/** The transaction that holds the lock of a step's row. `xid` is its ID. */
interface Locked {
  readonly tx: unknown;
  readonly query: Query;
  readonly xid: string;
  /** Those with which the row was locked. */
  readonly settings: Settings;
}

/** No node has responded, or the lease has expired and can still be renewed. The step waits outside of a transaction. */
class UnconfirmedLease extends Error {}

/** @internal One call of `Run.sqlStep`, with all its runs. */
export class SqlStep {
  readonly #attempt: LeasedAttempt;
  readonly #db: Database<unknown>;
  readonly #path: string;
  readonly #key: string;
  /** Identifies the step's input, which only a workflow has. */
  readonly #ofInput: bigint;
  #fingerprint = "";
  #lastXid: string | undefined;
  /** No run has committed, and none that has started still can. Only then may the step fail or be interrupted. */
  uncommitted = false;

  constructor(attempt: LeasedAttempt, db: Database<unknown>, path: string, digest = "0") {
    this.#ofInput = BigInt(`0x${digest.slice(0, 13)}`);
    this.#attempt = attempt;
    this.#db = db;
    this.#path = path;
    this.#key = attempt.keyOf(path);
    if (typeof db !== "function" && !isPool(db))
      this.#invalid("needs a Pool of pg, or a function that runs a transaction");
  }

  /** Returns the stored result, or else commits that of `produce`. After an error, only `find` knows the outcome. */
  async run(
    signal: AbortSignal,
    { once, timeoutMs = 0 }: { once: boolean; timeoutMs: number | undefined },
    produce: (tx: unknown) => Promise<Encoded>,
    supervisor?: { beforeWrite(): void; beforeCommit(): Promise<void> },
  ): Promise<Encoded> {
    this.uncommitted = false;
    let called = false;
    const write = async (locked: Locked) => {
      supervisor?.beforeWrite();
      // Only the server can stop a statement of a driver whose connection the SDK cannot close.
      if (timeoutMs > 0 && timeoutMs <= maxStatementMs)
        await locked.query(limitStatements, [String(Math.ceil(timeoutMs))]);
      const restoredFromMs = await this.#confirmLease(signal);
      if (restoredFromMs) await this.#checkLostRun(locked.query, restoredFromMs);
      called = true;
      const result = await produce(locked.tx).catch((error: unknown) => this.#rethrow(locked, error));
      signal.throwIfAborted();
      await this.#store(locked, result);
      if (supervisor) await supervisor.beforeCommit();
      return result;
    };
    let conflicts = 0;
    const repeats = (error: unknown) =>
      hasState(error, ...conflictStates) && ++conflicts < maxTransactions && !(once && called);
    for (let tries = 1; ; tries++) {
      try {
        const { result, written } = await this.#transact(signal, { write });
        // Another driver may not report that PostgreSQL has answered its COMMIT with a rollback.
        const committed = written && typeof this.#db === "function" ? await this.find({ acknowledged: true }) : result;
        if (committed) return committed;
        throw new Error("the transaction was rolled back: await every query of a SQL step");
      } catch (error) {
        if (error instanceof Parked) throw error;
        // A closed connection says less than the reason for closing it.
        if (!isFinal(this.#attempt.failureOf(error))) signal.throwIfAborted();
        if (!(error instanceof UnconfirmedLease) && !repeats(error)) throw error;
      }
      supervisor?.beforeWrite();
      await pause(tries, signal);
    }
  }

  /**
   * Waits for any run that holds the row's lock, and returns the stored result. If it cannot, the attempt ends.
   * `acknowledged` means that the caller's own commit has just returned, so that the standbys have any result.
   */
  async find({ acknowledged = false } = {}): Promise<Encoded | undefined> {
    const attempt = this.#attempt;
    const signal = attempt.cleanupSignal;
    const giveUpAt = performance.now() + attempt.host.delays.databaseMs;
    for (let tries = 1; ; tries++) {
      try {
        const { result } = await withDeadline(signal, findTimeoutMs, (bounded) =>
          this.#transact(bounded, { acknowledged }),
        );
        this.uncommitted = result === undefined;
        return result;
      } catch (error) {
        if (error instanceof Parked || signal.aborted) throw new Parked();
        // Above READ COMMITTED, the first try has a serialization failure if a run commits during its wait.
        if (error instanceof MissingSchemaError || (tries > 1 && performance.now() >= giveUpAt)) {
          const message = `cannot read the outcome of SQL step "${displayPath(this.#path)}": ${describe(error)}`;
          attempt.fail(codes.databaseUnavailable, message);
        }
      }
      await pause(tries, signal);
    }
  }

  /**
   * Locks the step's row. If that is new, it commits what `write` does, or rolls back without one. An abort
   * abandons a transaction that has not called `write`, and so changes nothing.
   */
  async #transact(
    signal: AbortSignal,
    { write, acknowledged }: { write?: (locked: Locked) => Promise<Encoded>; acknowledged?: boolean },
  ): Promise<{ result?: Encoded; written?: true }> {
    signal.throwIfAborted();
    // The driver may wrap what the body throws, or swallow it.
    const last: {
      writing?: true;
      committing?: true;
      outcome?: { result?: Encoded; written?: true } | { error: unknown };
    } = {};
    const body = async (tx: unknown, query: Query) => {
      try {
        const { result, xid, settings } = await this.#lock(query);
        signal.throwIfAborted();
        if (write && !result) {
          last.writing = true;
          last.outcome = { result: await write({ tx, query, xid, settings }), written: true };
          last.committing = true;
          return;
        }
        // The row's commit may have been canceled while it waited for a synchronous standby. A standby that has
        // this later write has that commit too.
        if (result && !acknowledged && (await select(query, touchRow, [this.#key])).length > 0) {
          last.outcome = { result };
          last.committing = true;
          return;
        }
        last.outcome = { result };
      } catch (error) {
        last.outcome = { error };
        throw error;
      }
      throw new Error("Holdfast rolls back a transaction that has only read the outcome of a SQL step");
    };
    const failure = await new Promise<{ error: unknown } | undefined>((resolve) => {
      const abandon = () => {
        if (!last.writing) resolve({ error: signal.reason });
      };
      signal.addEventListener("abort", abandon);
      void transact(this.#db, signal, body)
        .then(
          () => resolve(undefined),
          (error: unknown) => resolve({ error }),
        )
        .finally(() => signal.removeEventListener("abort", abandon));
    });
    const { outcome } = last;
    if (outcome && "error" in outcome) throw outcome.error;
    if (outcome && !(last.committing && failure)) return outcome;
    if (failure) throw failure.error;
    return this.#invalid("has a database function that did not await its body: return the transaction's promise");
  }

  async #lock(query: Query): Promise<{ result?: Encoded; xid: string; settings: Settings }> {
    type Row = Settings & { existed: string; result: string | null; xid: string };
    const { job, journal } = this.#attempt;
    // When the step was called, the job's generated defaults may not have been stored yet.
    this.#fingerprint = String(BigInt(job.fingerprint ?? 0) ^ this.#ofInput ^ journal.fingerprint);
    const values = [this.#key, job.lease.job_id, journal.keyPath(this.#path)];
    const [row] = await select<Row>(query, beginStep, values).catch((error: unknown) =>
      hasState(error, committedWithoutResult) ? this.#leftTransaction() : explainMissingSchema(error),
    );
    if (typeof row?.xid !== "string") return this.#invalid("has a query function that does not return rows as objects");
    // The commit has only released a savepoint, so the writes can still be rolled back.
    if (row.xid === this.#lastXid) return this.#invalid("runs inside another transaction: give it one of its own");
    this.#lastXid = row.xid;
    if (row.existed === "false") return { xid: row.xid, settings: row };
    if (row.result === null) return this.#leftTransaction();
    await this.#checkHistory(query);
    return { result: new Encoded(row.result), xid: row.xid, settings: row };
  }

  /** Within one cluster, a fingerprint differs only by what other branches have taken since. */
  async #checkHistory(query: Query): Promise<void> {
    const [row] = await select<{ cluster: string | null; fingerprint: string | null }>(query, readOrigin, [this.#key]);
    const { cluster_id } = this.#attempt.job;
    if (!row?.cluster || !cluster_id || row.cluster === cluster_id) return;
    if (row.fingerprint === this.#fingerprint) return;
    this.#attempt.fail(
      codes.stepChanged,
      `SQL step "${displayPath(this.#path)}" was committed before the cluster was restored, when the job had another ` +
        `input, signal, answer or generated default: in the row of holdfast_steps with the key ${this.#key}, ` +
        "set cluster_id to NULL to accept its result, or delete the row to run the step again",
    );
  }

  /** A job that is created again after a restore has new keys, and perhaps another input. */
  async #checkLostRun(query: Query, restoredFromMs: number): Promise<void> {
    const { job, journal } = this.#attempt;
    const values = [job.lease.job_id, journal.keyPath(this.#path), job.cluster_id ?? "", String(restoredFromMs)];
    const [row] = await select<{ key: string }>(query, findLostRun, values);
    if (!row) return;
    this.#attempt.fail(
      codes.stepChanged,
      `SQL step "${displayPath(this.#path)}" has already committed, for a job with this ID that a restore of the ` +
        "cluster has lost: end this job with `holdfast job cancel --force`. To run the step again instead, delete the " +
        `row of holdfast_steps with the key ${row.key}`,
    );
  }

  /**
   * A successor may have recorded an outcome, and the relay may have deleted the row since. For a job that was created
   * after a restore, this returns the time of the backup.
   */
  async #confirmLease(signal: AbortSignal): Promise<number | undefined> {
    const attempt = this.#attempt;
    const { job_id, fencing_token } = attempt.job.lease;
    const request = { process_id: job_id, fencing_token };
    const status = await attempt.host.transport
      .send<wire.FenceStatus>("CheckFence", request, fenceTimeoutMs, signal)
      .catch((error: unknown): wire.FenceStatus | undefined => {
        if (!(error instanceof HoldfastError)) throw error;
        if (error.code === "NotFound") return { current: false };
        if (isTransient(error)) return undefined;
        throw error;
      });
    if ((status && !status.current) || !attempt.held) {
      attempt.gone(lost);
      throw new Parked();
    }
    signal.throwIfAborted();
    if (!status?.live) throw new UnconfirmedLease();
    return status.restored_from_ms;
  }

  /** What a function writes after it has left its transaction is committed, so a retry would write that again. */
  async #rethrow({ query, xid }: Locked, error: unknown): Promise<never> {
    if (hasState(error, committedWithoutResult)) this.#leftTransaction();
    // The query fails if the transaction is aborted, or its connection is lost.
    const [current] = await select<{ xid: string }>(query, `SELECT ${currentXid} AS xid`, []).catch(() => []);
    if (current && current.xid !== xid) this.#leftTransaction();
    throw error;
  }

  async #store({ query, xid, settings }: Locked, result: Encoded): Promise<void> {
    // Once committed, a result that the journal rejects would fail every replay. Its entry adds a level.
    const bytes = Buffer.byteLength(result.text);
    const fault =
      bytes > maxResultBytes
        ? `has ${bytes} bytes, over the limit of ${maxResultBytes}: return the key of a row instead`
        : unstorable(result, maxDepth - 1);
    if (fault) this.#attempt.fail(codes.outputRefused, `the result of SQL step "${displayPath(this.#path)}" ${fault}`);
    const left = await swap(query, settings).catch(explainAborted);
    const values = [result.text, this.#attempt.job.cluster_id ?? "", this.#fingerprint, this.#key, xid];
    const stored = await select(query, storeResult, values).catch(explainAborted);
    if (stored.length === 0) this.#leftTransaction();
    if (!left || (left.role === settings.role && left.path === settings.path)) return;
    // The function's deferred triggers need its settings, and our trigger needs ours.
    await query(checkResult, []);
    await swap(query, left);
  }

  #leftTransaction(): never {
    return this.#invalid("has left its transaction: do not commit or roll back, and do not pass its queries to a pool");
  }

  #invalid(problem: string): never {
    return this.#attempt.fail(codes.invalidStep, `SQL step "${displayPath(this.#path)}" ${problem}`);
  }
}

/** Applies settings until the transaction ends, and returns the previous ones. */
async function swap(query: Query, { role, path }: Settings): Promise<Settings | undefined> {
  const [previous] = await select<Settings>(query, swapSettings, [role, path]);
  return previous;
}

function explainAborted(cause: unknown): never {
  if (!hasState(cause, inFailedTransaction)) throw cause;
  throw new Error("the function returned after a query had failed: rethrow that error, or use a savepoint", { cause });
}

async function withDeadline<T>(outer: AbortSignal, ms: number, body: (signal: AbortSignal) => Promise<T>): Promise<T> {
  outer.throwIfAborted();
  const controller = new AbortController();
  const follow = () => controller.abort(outer.reason);
  outer.addEventListener("abort", follow);
  const cancel = patientTimeout(ms, () => controller.abort(new Error(`no response within ${ms} ms`)));
  try {
    return await body(controller.signal);
  } finally {
    cancel();
    outer.removeEventListener("abort", follow);
  }
}

/** If the signal ends the pause, the next transaction throws its reason. */
function pause(tries: number, signal: AbortSignal): Promise<void> {
  return sleep(retryDelay(tries - 1), undefined, { signal }).catch(() => undefined);
}
