// Sends an attempt's requests, one at a time, and adds their results to its journal. Spec 17.3.
import { Parked } from "../runtime/aborts.js";
import type { Upload } from "../transport/large.js";
import { maxInlineBytes, parse, stringify } from "../values/json.js";
import type * as wire from "../values/wire.js";
import { describeCalls } from "./calls.js";
import type { Host } from "./host.js";
import { type Replay, runtimeVersion, seededMark } from "./replay.js";
import type { Steps } from "./steps.js";

const maxRecords = 900;
/** What may share a request with its inputs or waits, which need the rest of it. */
const sharedBytes = maxInlineBytes / 8;
const stepFields = ["result", "large_result", "failure", "sent_within_ms", "release"];

export interface Question {
  waits?: wire.Wait[];
  wait_changes?: wire.WaitChanges;
  until_ms?: number;
  suspend?: boolean;
}

function uploadIn(record: wire.JobRecord): Upload | undefined {
  return (record.large_result ?? record.spawn?.job.large_input) as Upload | undefined;
}

/** Returns how many of the records fit into a request. A large value goes alone. */
export function fitting(records: Iterable<wire.JobRecord>, most: number, room = maxInlineBytes): number {
  let count = 0;
  for (const record of records) {
    room -= uploadIn(record) ? maxInlineBytes : Buffer.byteLength(stringify(record));
    if (room < 0 || count === most) break;
    count++;
  }
  return count;
}

function takeBatch(records: wire.JobRecord[]): wire.JobRecord[] {
  return records.splice(0, Math.max(1, fitting(records, maxRecords)));
}

export class Writes {
  /** The cluster's time in the latest response. */
  nowMs: number;
  #heardAt: number;
  #count = 0;
  readonly #host: Host;
  readonly #replay: Replay;
  readonly #steps: Steps;

  constructor(host: Host, replay: Replay, steps: Steps) {
    this.nowMs = host.leasedMs;
    this.#heardAt = host.now();
    this.#host = host;
    this.#replay = replay;
    this.#steps = steps;
  }

  /** Says when to ask whether a timeout is due. Only the node decides that. */
  localTime(clusterMs: number): number {
    return this.#heardAt + clusterMs - this.nowMs;
  }

  get due(): boolean {
    const { records, deferred } = this.#replay.workflow;
    return this.#host.notes.size > 0 || records.some((record) => !deferred.has(record));
  }

  /** Stores the queued records and then these, and delivers the inputs. */
  async write(records: wire.JobRecord[] = [], inputs: string[] = [], question: Question = {}): Promise<wire.Status> {
    this.#replay.checkNewStarts();
    if (this.#replay.workflow.fault) throw new Parked();
    const queued = this.#replay.workflow.records;
    queued.push(...this.#host.notes.values());
    this.#host.notes.clear();
    while (fitting(queued, maxRecords, sharedBytes) < queued.length) await this.#write(takeBatch(queued), [], {});
    return this.#write([...queued.splice(0), ...records], inputs, question);
  }

  async #write(records: wire.JobRecord[], inputs: string[], question: Question): Promise<wire.Status> {
    const { recordedTurn, workflow } = this.#replay;
    const endsTurns = recordedTurn < workflow.turn && (records.length > 0 || question.suspend);
    const turns = inputs.length > 0 || endsTurns ? this.#turns(inputs) : undefined;
    const status = await this.#send(records, { ...question, turns });
    if (turns && !this.#host.halted) {
      const stored = { ...turns, inputs: status.turns?.inputs ?? [], at_ms: status.turns?.at_ms };
      this.#host.writes.push(stored);
      await this.#replay.apply(stored);
    }
    if (this.#host.halted) throw new Parked();
    return status;
  }

  #turns(inputs: string[]): wire.Turns {
    const { writes, startedMs } = this.#host;
    return {
      write: ++this.#count,
      inputs,
      calls: describeCalls(this.#replay.workflow.unrecorded.keys()),
      runtime: this.#count === 1 ? runtimeVersion + seededMark : undefined,
      started_ms: writes.length === 0 ? startedMs : undefined,
    };
  }

  /** Stores outcomes for the next attempt to deliver. */
  async leave(records: wire.JobRecord[]): Promise<void> {
    while (records.length > 0 && this.#host.recording && this.#host.held) await this.#send(takeBatch(records), {});
  }

  async #send(records: wire.JobRecord[], rest: Question & { turns?: wire.Turns }): Promise<wire.Status> {
    const host = this.#host;
    const request = { records, ...rest, cleaning_up: this.#replay.workflow.cancelReason !== undefined };
    const holdsWork = () =>
      this.#steps.finished.size > 0 ||
      records.some((record) => stepFields.some((field) => field in record)) ||
      (rest.waits ?? []).some((wait) => wait.permit?.once);
    const status = await host.advance(request, records.map(uploadIn).find(Boolean), holdsWork);
    this.nowMs = status.now_ms ?? this.nowMs;
    this.#heardAt = host.now();
    for (const [i, record] of records.entries()) {
      const news = status.recorded[i];
      if (news?.path && !record.release) this.#merge(news, record);
    }
    return status;
  }

  /** The node does not echo a result, unless the step had already got another outcome. */
  #merge(news: wire.Call, record: wire.JobRecord): void {
    const call = this.#host.journal.merge(news);
    if (record.spawn) this.#host.spawns.get(call.path)?.end({ id: call.child_id, error: call.error });
    if ("value" in news || news.large_value || news.error) return;
    if (record.result) call.value = parse(record.result.text);
    const upload = record.large_result as Upload | undefined;
    const reference = upload?.toJSON();
    if (!reference) return;
    const location = { job_id: this.#host.job.lease.job_id, entry: String(call.sequence), generation: 0 };
    call.large_value = { ...reference, location };
    call.recorded = upload?.value;
  }
}
