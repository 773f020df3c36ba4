import type { Attempt } from "../engine/attempt.js";
import type { Observation } from "../jobs/observation.js";
import type { Logger } from "../runtime/logger.js";
import type { Host } from "../workflow/host.js";

type Watched = Attempt | Host;

const reminderMs = 60_000;

/** The handlers that keep running although their attempts are over. JavaScript cannot stop them. */
export class HungHandlers {
  readonly #logger: Logger;
  readonly #slots: number;
  readonly #maxHung: number;
  readonly #changed: (count: number) => void;
  /** These two are by the keys of the attempts. */
  readonly #timers = new Map<number, NodeJS.Timeout>();
  readonly #hung = new Set<number>();
  #reminder: NodeJS.Timeout | undefined;

  constructor(logger: Logger, slots: number, maxHung: number, changed: (count: number) => void) {
    this.#logger = logger;
    this.#slots = slots;
    this.#maxHung = maxHung;
    this.#changed = changed;
  }

  /** The worker no longer has the lease of an attempt. */
  watch(key: number, attempt: Watched, observation: Observation): void {
    const timer = setTimeout(() => this.#add(key, attempt, observation), attempt.host.delays.graceMs);
    this.#timers.set(key, timer);
  }

  /** The handler of an attempt has returned. */
  remove(key: number): void {
    clearTimeout(this.#timers.get(key));
    this.#timers.delete(key);
    if (this.#hung.delete(key)) this.#update();
  }

  stop(): void {
    for (const timer of this.#timers.values()) clearTimeout(timer);
    clearInterval(this.#reminder);
    this.#hung.clear();
  }

  #add(key: number, attempt: Watched, observation: Observation): void {
    this.#hung.add(key);
    attempt.warn("handler is hung: it is still running after its attempt has ended; pass its signal on", {
      steps: attempt.runningSteps,
      slotFreed: this.#hung.size <= this.#maxHung,
    });
    for (const each of [...attempt.observations, observation]) each.end({ outcome: "lost" });
    this.#update();
  }

  #update(): void {
    const hung = this.#hung.size;
    this.#changed(hung);
    clearInterval(this.#reminder);
    if (hung < this.#slots + this.#maxHung) return;
    const remind = () => this.#logger.warn("hung handlers hold every slot; restart the worker", { hung });
    remind();
    this.#reminder = setInterval(remind, reminderMs);
  }
}
