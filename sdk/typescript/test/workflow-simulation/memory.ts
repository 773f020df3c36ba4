// The memories of several workers, which get the job at random, and sometimes evict its workflow.
import type * as wire from "../../src/values/wire.js";
import type { Replay } from "../../src/workflow/replay.js";
import type { SimulatedNode } from "./node.js";
import { Random } from "./random.js";

export class Memories {
  /** It is not the trial's, so that all else happens as it does without them. */
  readonly #random: Random;
  readonly #workers: number;
  readonly #kept = new Map<number, { replay: Replay; life: number; end: number }>();

  constructor(seed: number, workers: number) {
    this.#random = new Random(seed);
    this.#workers = workers;
  }

  /** Chooses the worker for a claim. If that can resume the workflow, the job retains only its new entries. */
  assign(job: wire.Attempt, { life, journal }: SimulatedNode): { kept?: Replay; keep: (replay: Replay) => void } {
    const worker = this.#random.below(this.#workers);
    const end = journal.entries.length;
    const keep = (replay: Replay) => {
      if (!replay.workflow.closed) this.#kept.set(worker, { replay, life, end });
    };
    const found = this.#kept.get(worker);
    this.#kept.delete(worker);
    if (found?.life !== life || this.#random.chance(0.15)) {
      found?.replay.workflow.close();
      return { keep };
    }
    job.journal = job.journal.filter(({ sequence }) => sequence > found.end);
    return { kept: found.replay, keep };
  }
}
