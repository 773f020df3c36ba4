// One attempt at a workflow: replays its journal, and then chooses and stores each new input.
import { Parked } from "../runtime/aborts.js";
import { shortLived } from "../runtime/garbage.js";
import { describe } from "../values/failure.js";
import type * as wire from "../values/wire.js";
import type { Call } from "./calls.js";
import { outcomeOf } from "./ending.js";
import type { Execution } from "./execution.js";
import type { Host } from "./host.js";
import { Replay } from "./replay.js";
import type { RetainedWaits } from "./retained-waits.js";
import { Steps } from "./steps.js";
import { Agenda, rejectionsOf } from "./waits.js";
import { wakeAdvice, type Workflow } from "./workflow.js";
import { fitting, type Question, Writes } from "./writes.js";

const maxInputs = 90;
/** A shorter wait stays in the worker, which changes no result. */
const shortWaitMs = 200;
/** If an attempt asks only this often, and the next one replays, retained waits would cost more than they save. */
const fewQuestions = 4;

export class Attempt {
  readonly replay: Replay;
  readonly #host: Host;
  readonly #workflow: Workflow;
  readonly #steps: Steps;
  readonly #writes: Writes;
  #continued: boolean;
  #committing: Execution | undefined;
  /** The latest question as JSON, until its response is outdated. */
  #asked = "";
  #askAt = Infinity;
  #questions = 0;
  #rejections = new Map<string, object>();

  /** `kept` is what an earlier attempt has left in memory. */
  constructor(host: Host, kept?: Replay) {
    this.replay = kept?.moveTo(host) ?? new Replay(host);
    this.#host = host;
    this.#workflow = this.replay.workflow;
    this.#steps = new Steps(host, this.#workflow);
    this.#writes = new Writes(host, this.replay, this.#steps);
    this.#continued = host.job.workflow?.continued === true;
    // This stops the steps even while a request is in flight.
    host.onHalt = shortLived((why) => {
      this.#closeOrKeep();
      for (const run of this.#steps.running) run.interrupt(why);
    });
  }

  #closeOrKeep(): void {
    const { keeps, suspension, functions } = this.#host;
    if (keeps && suspension && functions.size === 0) {
      this.#workflow.replaying = true;
      this.#workflow.waitToken = suspension.wait_token ?? this.#workflow.waitToken;
    } else {
      this.#workflow.close();
    }
  }

  /** Resolves when the host has halted, and so has the outcome of the attempt. */
  async run(): Promise<void> {
    const host = this.#host;
    try {
      host.proceed();
      await this.replay.start();
      if (!host.job.checking) await this.#runLive();
      host.proceed();
      host.halt(await outcomeOf(host, this.replay, this.#writes));
    } catch (error) {
      host.crash(error);
    }
    await this.#writes.leave(await this.#steps.windDown()).catch(host.crash);
  }

  async #runLive(): Promise<void> {
    const [host, workflow, steps] = [this.#host, this.#workflow, this.#steps];
    host.proceed();
    if (host.job.attempt > 1 || host.writes.length > 0 || this.#continued) {
      steps.inherited = new Set([...this.#openSteps(), ...workflow.givenUp]);
      await this.#recoverCommits();
    }
    // They alternate, so that neither fast steps nor frequent signals starve the others.
    const duties = [() => this.#storeFinished(), () => this.#ask(), () => this.#proceed(), () => this.#rest()];
    let next = 0;
    while (!host.halted && !workflow.retries) {
      steps.stopGivenUp();
      if (steps.undos.holdsWrites || (workflow.done && steps.unwinding.size > 0)) {
        await host.awaitNews(steps.nextCheckAt);
        next = 0; // results precede a timer that is now overdue
        continue;
      }
      if (workflow.done) return;
      await (this.#storeUrgentInput() ?? duties[next++ % duties.length]?.());
    }
  }

  #openSteps(): Call[] {
    const { retained, open } = this.#workflow;
    return [...(retained?.others ?? open.values())].filter((call) => call.type === "step");
  }

  /** Precedes any other input, which might give up a SQL step that has committed. */
  async #recoverCommits(): Promise<void> {
    for (const call of this.#openSteps()) {
      const run = call.givenUp || this.#workflow.done ? undefined : this.#steps.nextRun(call);
      const record = await run?.recover();
      if (run && record) await this.#store([this.#steps.settle(run, record)]);
    }
  }

  /** Stores and delivers inputs. */
  async #store(records: wire.JobRecord[]): Promise<void> {
    const inputs = records.flatMap((record) => ("sent_within_ms" in record ? [] : (record.path ?? [])));
    // A settlement may free a permit, and a failure begins a backoff.
    if (inputs.length < records.length || records.some((each) => each.settlement ?? each.failure)) this.#asked = "";
    this.#host.changed();
    await this.#writes.write(records, inputs);
  }

  /** Stores an input that precedes all new work, or returns undefined if there is none. */
  #storeUrgentInput(): Promise<void> | undefined {
    const turn = this.#workflow.turn + 1;
    if (this.#committing) return this.#awaitCommit(this.#committing);
    if (this.#workflow.pending.first) return this.#storePending(this.#workflow.pending.first.item);
    if (this.#continued || this.replay.withdrawn.size > 0) {
      this.#continued = false;
      return this.#store([{ path: `work.continue/${turn}`, continued: [...this.replay.withdrawn] }]);
    }
    if (!this.#cancellationIsDue()) return undefined;
    if (this.#steps.finished.size > 0) return this.#storeFinished(); // the cleanup has to know what is done
    return this.#store([{ path: `work.cancel/${turn}`, canceled: this.#host.cancelReason }]);
  }

  #cancellationIsDue(): boolean {
    return this.#host.cancelReason !== undefined && this.#workflow.cancelReason === undefined;
  }

  async #awaitCommit(run: Execution): Promise<void> {
    const record = this.#steps.finished.get(run);
    if (!record && run.mayCommit) return this.#host.awaitNews(this.#steps.nextCheckAt);
    this.#committing = undefined;
    this.#host.changed();
    if (record) await this.#store([this.#steps.settle(run, record)]);
  }

  /** Lists the oldest outcome that is stored and awaited, but is no input yet. */
  async #storePending(call: Call): Promise<void> {
    const outcome = this.#workflow.storedOutcome(call) as wire.Call;
    // A mismatch must not be stored, or no rollback of the deploy could replay the job.
    this.replay.compareInput(call, { kept: true });
    this.replay.compareOutcome(call, outcome);
    this.#host.proceed();
    this.#host.changed();
    await this.#writes.write([], [outcome.path]);
  }

  async #storeFinished(): Promise<void> {
    const { finished } = this.#steps;
    if (finished.size === 0) return;
    const count = finished.size === 1 ? 1 : Math.max(1, fitting(finished.values(), maxInputs));
    const runs = [...finished].slice(0, count);
    await this.#store(runs.map(([run, record]) => this.#steps.settle(run, record)));
  }

  /** Stores the queued records, and asks the node what is ready or suspends the job. */
  async #ask(): Promise<void> {
    const agenda = new Agenda(this.#host, this.#workflow, this.#steps);
    if (!agenda.hasWaits && agenda.timeout.untilMs <= this.#writes.nowMs) return this.#fire(agenda);
    const question = this.#questionFor(agenda);
    if (question) {
      this.#asked = JSON.stringify(question);
      const waits = agenda.waits.map((wait) => ({ ...wait, ...this.#rejections.get(wait.path) }));
      const wait_changes = agenda.retained && this.#takeChanges(agenda.retained);
      const status = await this.#writes.write([], [], { ...question, waits, wait_changes });
      this.#questions++;
      if (this.#host.keeps || this.#questions >= fewQuestions)
        this.#workflow.waitToken = status.wait_token ?? this.#workflow.waitToken;
      this.#askAt = this.#host.now() + (status.recheck_ms || 1000);
      await this.#apply(status, agenda);
    } else if (this.#writes.due) {
      await this.#store([]);
    }
  }

  #takeChanges(retained: RetainedWaits): wire.WaitChanges {
    const { waitToken = "" } = this.#workflow;
    this.#workflow.waitToken = ""; // a token serves one request
    const rejected = Array.from(this.#rejections, ([path, fields]) => ({ path, ...fields }));
    return { ...retained.takeChanges(waitToken), rejected };
  }

  async #fire({ timeout }: Agenda): Promise<void> {
    const { turn } = this.#workflow;
    // After a restore, even a SQL step that was called just now may have committed.
    if (timeout.untilMs <= this.#host.leasedMs) await this.#recoverCommits();
    if (this.#workflow.turn === turn) await this.#store([{ path: timeout.path, fired: true }]);
  }

  /** Returns undefined if the node can have no news. */
  #questionFor({ busy, handsBack, waits, hasWaits, retained, timeout }: Agenda): Question | undefined {
    if (!busy && handsBack) throw new Parked();
    if (!busy && !hasWaits && !timeout.path) this.#reportDeadlock();
    const now = this.#host.now();
    const leftMs = this.#writes.localTime(timeout.untilMs) - now;
    const suspend = !busy && leftMs > shortWaitMs;
    const question = { waits, until_ms: timeout.path ? timeout.untilMs : undefined, suspend };
    if (leftMs <= 0 || retained?.changed) return question;
    if (hasWaits || suspend || (timeout.path && this.#host.job.time_skipping))
      return JSON.stringify(question) !== this.#asked || now >= this.#askAt ? question : undefined;
    this.#asked = "";
    this.#askAt = Infinity;
    return undefined;
  }

  #reportDeadlock(): never {
    const [error] = this.#workflow.unhandled.values();
    let advice = wakeAdvice;
    if (error) advice += `. A branch that was never awaited has thrown: ${describe(error)}`;
    this.#workflow.reject("nothing can wake the workflow", advice, []);
    throw new Parked();
  }

  async #apply(status: wire.Status, agenda: Agenda): Promise<void> {
    const { offers, resolved, granted = [], stale = [], timer_due } = status;
    for (const entry of resolved) this.#noteResolved(entry);
    for (const run of granted.flatMap((path) => this.#steps.runAt(path) ?? [])) run.meter.granted = true;
    for (const path of stale) this.#steps.runAt(path)?.meter.clear();
    this.#rejections = await rejectionsOf(this.#workflow, offers);
    if (timer_due || [offers, resolved, granted, stale].some((news) => news.length > 0)) {
      this.#asked = "";
      this.#host.changed();
    }
    if (this.#cancellationIsDue()) return;
    // A denial is stored already, and a rerun delivers outcomes in that order.
    if (resolved.some((entry) => entry.done)) return;
    if (timer_due) return this.#fire(agenda);
    if (offers.length === 0 || this.#rejections.size > 0) return;
    // The signals of a group go alone, since a child's turn may end the wait for them.
    const valueless = offers.filter((offer) => offer.valueless);
    const taken = valueless.length > 0 ? valueless : offers;
    await this.#store(taken.map(({ path, offer_id }) => ({ path, take: offer_id })));
  }

  #noteResolved(news: wire.Call): void {
    const entry = this.#host.journal.merge(news);
    const call = this.#workflow.open.get(entry.path);
    const run = this.#steps.runAt(entry.path);
    if (call && entry.done) {
      this.#workflow.notePending(call);
      this.#steps.forget(call);
    } else if (run) {
      run.inBackoff = false;
    }
  }

  /** Starts the steps that can start, and lets one SQL step commit. */
  async #proceed(): Promise<void> {
    const { startable } = new Agenda(this.#host, this.#workflow, this.#steps);
    if (startable.length > 0) {
      // A step may depend on a spawn or on generated defaults, as may the row of a SQL step.
      const hasSql = startable.some((run) => run.call.body?.db);
      if (this.#writes.due || (hasSql && this.#workflow.records.length > 0)) await this.#store([]);
      await this.#host.checkTimeout();
      for (const { call } of startable) if (!call.question) this.replay.checkStart(call);
      if (this.#host.halted || this.#cancellationIsDue()) return;
      for (const run of startable) this.#steps.start(run);
    }
    this.#committing = [...this.#steps.running].find((run) => run.allowCommit);
    if (!this.#committing) return;
    this.#committing.mayCommit = true;
    this.#committing.allowCommit?.();
  }

  #rest(): Promise<void> {
    const timeoutAt = this.#writes.localTime(this.#workflow.nextTimeout().untilMs);
    return this.#host.awaitNews(Math.min(this.#askAt, timeoutAt, this.#steps.nextCheckAt));
  }
}
