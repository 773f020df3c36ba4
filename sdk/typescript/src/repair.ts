// Continues, restarts and retries jobs, as the CLI does.
import { randomBytes } from "node:crypto";
import { setTimeout as sleep } from "node:timers/promises";
import { HoldfastError } from "./errors.js";
import type { Job } from "./job.js";
import { Encoded } from "./json.js";
import type { CallOptions } from "./options.js";
import { jobOfRecord, type ProcessRecord } from "./record.js";
import { listed, writeOnce } from "./registry.js";
import { retryDelay } from "./time.js";
import type { Transport } from "./transport.js";
import { downloadText, Upload } from "./values.js";
import type * as wire from "./wire.js";

export interface RestartOptions extends CallOptions {
  /** It is recorded with the job. */
  reason?: string;
  /** Also reruns jobs and steps that must run at most once, which may repeat their effects. */
  includeOnce?: boolean;
}

const retryMark = "-retry-";

/**
 * The fields of a registration that a copy keeps. Without `parent` it is a root, and without `debounce` its old input
 * cannot replace a newer one.
 */
const copiedFields = [
  "input",
  "disposition",
  "identity",
  "event_types",
  "env_ref",
  "wake_target",
  "fencing",
  "policy",
  "limit_keys",
  "unique",
  "serial",
  "budget",
];

/** @internal The calls about one job. */
export class Repair {
  readonly #transport: Transport;
  readonly #id: string;
  readonly #signal: AbortSignal | undefined;

  constructor(transport: Transport, id: string, signal: AbortSignal | undefined) {
    this.#transport = transport;
    this.#id = id;
    this.#signal = signal;
  }

  async continue(how: object): Promise<Job> {
    const giveUpAt = performance.now() + this.#transport.connection.retryForMs;
    for (let tries = 0; ; tries++) {
      try {
        return jobOfRecord(await this.#write("ContinueProcess", { process_id: this.#id, how }));
      } catch (error) {
        // The handler of a finished job, or of a child, may still be stopping.
        if (!hasCode(error, "Busy") || performance.now() >= giveUpAt) throw error;
      }
      // If the signal ends the sleep, the next try throws its reason.
      await sleep(retryDelay(tries), undefined, { signal: this.#signal }).catch(() => undefined);
    }
  }

  async retry(again: boolean): Promise<Job> {
    try {
      return jobOfRecord(await this.#write("UpdateProcess", { process_id: this.#id, not_before: {} }));
    } catch (error) {
      if (!hasCode(error, "Terminal")) throw error;
    }
    const job = await this.#read(this.#id);
    // Another caller has just continued it.
    if (job.status.state === "running") return jobOfRecord(job);
    if (job.status.state === "completed") {
      // The caller may have seen only a failure or a backoff.
      return again ? this.#copy(job, job.id, `${job.id}-${randomSuffix()}`) : duplicateOf(job);
    }
    const original = originalOf(job);
    if (again) return this.#copy(job, original, original + retryMark + randomSuffix());
    if (job.parent && !job.parent.detached) {
      const problem = `the parent of ${job.id} would never read a copy, and might repeat its work`;
      throw new HoldfastError("InvalidArgument", `${problem}: continue the parent, or set again`, { definite: true });
    }
    return this.#retryOnce(job, original);
  }

  /** Concurrent callers derive the same ID, and so create one copy. */
  async #retryOnce(job: ProcessRecord, original: string): Promise<Job> {
    const found = await this.#survey(job, original);
    if ("rival" in found) return duplicateOf(found.rival);
    const id = `${original}${retryMark}${found.nextNumber}`;
    try {
      const copy = await this.#copy(job, original, id);
      // An earlier retry under this ID was merged into that job.
      if (copy.duplicate && unsuccessful(copy)) return await this.#copy(job, original, `${id}-${randomSuffix()}`);
      return copy;
    } catch (error) {
      if (!hasCode(error, "AlreadyExists")) throw error;
      // The node rejects a numbered copy if another caller's repair has come first.
      const now = await this.#survey(job, original);
      if (!("rival" in now)) throw error;
      return duplicateOf(now.rival);
    }
  }

  /** Returns the job in which the work is running or has completed, or else the number of the next copy. */
  async #survey(job: ProcessRecord, original: string): Promise<{ rival: ProcessRecord } | { nextNumber: number }> {
    const first = await this.#find(original);
    if (first?.identity.kind === job.identity.kind && !unsuccessful(first.status)) return { rival: first };
    const prefix = original + retryMark;
    const filter = { status: "any", caused_by: original, id_prefix: prefix };
    const copies = listed<ProcessRecord>(this.#transport, "ListProcesses", { filter }, "records", this.#signal);
    let highest = 0;
    for await (const copy of copies) {
      // An older copy belongs to an earlier generation, or to a deleted job with the same ID.
      if (copy.life > (first?.life ?? 0) && !unsuccessful(copy.status)) return { rival: copy };
      const number = copy.id.slice(prefix.length);
      if (/^\d{1,9}$/.test(number)) highest = Math.max(highest, Number(number));
    }
    return { nextNumber: highest + 1 };
  }

  async #find(id: string): Promise<ProcessRecord | undefined> {
    try {
      return await this.#read(id);
    } catch (error) {
      if (!hasCode(error, "NotFound")) throw error;
      return undefined;
    }
  }

  async #copy(job: ProcessRecord, cause: string, id: string): Promise<Job> {
    const registration = {
      ...Object.fromEntries(copiedFields.map((name) => [name, job[name]])),
      id,
      not_before: { at_ms: job.runs?.not_before_ms },
      provenance: { ...job.provenance, caused_by: { type: "process", process_id: cause } },
      large_input: job.large_input === undefined ? undefined : await this.#copyInput(),
    };
    const copy = await this.#write("RegisterProcess", { registration });
    return { ...jobOfRecord(copy), duplicate: copy.id !== id };
  }

  /** Stores a large input again, because a value belongs to one job. */
  async #copyInput(): Promise<Upload | undefined> {
    const signal = this.#signal;
    const { large_input } = await this.#transport.call<wire.Job>("GetJob", { job_id: this.#id }, signal);
    const text = await downloadText(this.#transport, large_input as wire.StoredValue, { signal });
    const upload = new Upload(new Encoded(text));
    await upload.store(this.#transport, { signal });
    return upload;
  }

  #read(id: string): Promise<ProcessRecord> {
    return this.#transport.call("GetProcess", { process_id: id }, this.#signal);
  }

  #write(method: string, request: object): Promise<ProcessRecord> {
    return writeOnce(this.#transport, method, request, this.#signal);
  }
}

/** A retry of a retry counts as one of the original job. */
function originalOf({ id, provenance }: ProcessRecord): string {
  const cause = provenance.caused_by?.process_id;
  return cause && id.startsWith(cause + retryMark) ? cause : id;
}

function duplicateOf(record: ProcessRecord): Job {
  return { ...jobOfRecord(record), duplicate: true };
}

function unsuccessful({ state }: Pick<Job, "state">): boolean {
  return state !== "running" && state !== "completed";
}

/** The letter tells it from the number of a retry. */
function randomSuffix(): string {
  return `r${randomBytes(4).toString("hex")}`;
}

function hasCode(error: unknown, code: string): boolean {
  return error instanceof HoldfastError && error.code === code;
}
