// Lists, pauses and triggers cron schedules.
import type { CallOptions } from "../jobs/options.js";
import { jobOfRecord, type ProcessRecord } from "../jobs/record.js";
import { listed, writeOnce } from "../transport/registry.js";
import type { Transport } from "../transport/transport.js";
import type { Job } from "../values/job.js";
import { type Pause, pauseOf, type PauseRecord } from "./limits.js";

/** The current state of a schedule. */
export interface ScheduleStatus {
  name: string;
  kind: string;
  /** Its expressions: one for each time that it was declared under this name. */
  cron: string[];
  nextRunAt?: Date;
  lastJobId?: string;
  paused?: Pause;
  /** False if the workers of its kind have stopped declaring it. */
  active: boolean;
  /** Why the latest run created no job. */
  problem?: string;
  warnings: string[];
}

interface NameOptions extends CallOptions {
  /** It is needed only if several kinds have a schedule of this name. */
  kind?: string;
}

interface ScheduleRecord {
  name: string;
  kind: string;
  spec: { jobs: { times: string }[] };
  next_ms: number;
  last?: { process_id: string };
  paused?: PauseRecord;
  resting: boolean;
  problem: string;
  warnings?: string[];
}

/** The schedules of a cluster. */
export class Schedules {
  readonly #transport: () => Transport;

  /** @internal */
  constructor(transport: () => Transport) {
    this.#transport = transport;
  }

  /** Yields all schedules, by name. */
  async *list({ signal }: CallOptions = {}): AsyncGenerator<ScheduleStatus, void, undefined> {
    for await (const record of listed<ScheduleRecord>(this.#transport(), "ListSchedules", {}, "schedules", signal)) {
      yield {
        name: record.name,
        kind: record.kind,
        cron: record.spec.jobs.map(({ times }) => times),
        nextRunAt: record.next_ms ? new Date(record.next_ms) : undefined,
        lastJobId: record.last?.process_id,
        paused: record.paused && pauseOf(record.paused),
        active: !record.resting,
        problem: record.problem || undefined,
        warnings: record.warnings ?? [],
      };
    }
  }

  /** Stops creating jobs, which are not backfilled. It needs the role `operator`. */
  async pause(name: string, { kind, reason, signal }: NameOptions & { reason?: string } = {}): Promise<void> {
    await writeOnce(this.#transport(), "PauseSchedule", { key: { name, kind }, reason }, signal);
  }

  /** Lifts the pause, if there is one. It needs the role `operator`. */
  async resume(name: string, { kind, signal }: NameOptions = {}): Promise<void> {
    await writeOnce(this.#transport(), "ResumeSchedule", { key: { name, kind } }, signal);
  }

  /** Creates an extra job now, even if the schedule is paused. */
  async run(name: string, { kind, signal }: NameOptions = {}): Promise<Job> {
    const request = { key: { name, kind } };
    return jobOfRecord(await writeOnce<ProcessRecord>(this.#transport(), "RunSchedule", request, signal));
  }
}
