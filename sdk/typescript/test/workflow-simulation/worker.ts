// Runs the real engine for one attempt, against the simulated node, and lets faults strike it.
import type { Database } from "holdfast-sdk";
import type { WorkerServices } from "../../src/jobs/attempt.js";
import type * as wire from "../../src/values/wire.js";
import type { Call } from "../../src/workflow/calls.js";
import type { Replay } from "../../src/workflow/replay.js";
import type { Runner } from "../../src/workflow/run.js";
import { driverFor } from "./database.js";
import { Attempt, Host, installGuards, lost, Observation, runAttempt, stringify, Trust } from "./engine.js";
import type { Advance, Finish } from "./node.js";
import { type AttemptWatch, hungMs } from "./oracle.js";
import type { Trial } from "./trial.js";
import { Calls, type Effect, type Event, type Span } from "./world.js";

const ignore = () => undefined;
const logger = { debug: ignore, info: ignore, warn: ignore, error: ignore };
const unobserved = () => Observation.begin([], logger, ignore);

export class SimulatedHost extends Host {
  readonly trial: Trial;
  readonly watch: AttemptWatch;
  crashed = false;
  /** As with a real clock, the worker notices an expiry only when it looks. */
  readonly #trust: InstanceType<typeof Trust>;
  readonly #db: Database<unknown>;
  readonly #attempt: InstanceType<typeof Attempt>;
  #draining = false;

  constructor(trial: Trial, job: wire.Attempt, kept?: Replay) {
    const previous = kept?.host as SimulatedHost | undefined;
    const trust = new Trust();
    trust.extend(0, Number.MAX_SAFE_INTEGER); // only a fault ends it
    const services = {
      delays: { graceMs: hungMs, databaseMs: 0 },
      logger,
      slots: { tryTake: () => true },
      transport: { send: () => Promise.resolve({ current: this.#hasLease, live: true }) },
      draining: () => this.#draining,
      request: (method: string, fields: object) => this.#request(method, JSON.parse(stringify(fields))),
      report: (event: string, path: string) => {
        if (event === "step_began") this.watch.runBegins(path);
      },
      observeStep: unobserved,
      observeChild: unobserved,
    };
    const registration = { handler: (run: Runner) => this.#handle(run), version: 1 };
    super(job, trust, services as unknown as WorkerServices, registration, previous);
    this.trial = trial;
    this.watch = trial.oracle.watchAttempt(previous?.watch);
    this.keeps = Boolean(trial.scenario.keepers);
    if (trial.scenario.retainsWaits) this.fewWaits = 0;
    this.#trust = trust;
    this.#db = driverFor(this);
    this.#attempt = new Attempt(this, kept);
  }

  async run(): Promise<Replay> {
    installGuards();
    await runAttempt(this, this.#attempt);
    return this.#attempt.replay;
  }

  /** A workflow in memory passes the driver of an earlier attempt, which no fault would strike. */
  override sqlStep(_: unknown, call: Call) {
    return super.sqlStep(this.#db, call);
  }

  override now(): number {
    return this.trial.clock.now;
  }

  override after(ms: number, action: () => void): () => void {
    return this.trial.clock.after(Math.max(1, ms), action);
  }

  override changed(): void {
    super.changed();
    this.trial.clock.hold();
  }

  /** The node does not hear of a fault that comes after the end of the lease. */
  override fault(failure: wire.Failure): void {
    this.trial.oracle.report("an attempt failed", failure);
    super.fault(failure);
  }

  // The world of the workflow.

  #handle(run: Runner): Promise<unknown> {
    const isRehearsal = run !== this.#attempt.replay.run;
    const current = () => (run.internals.host instanceof SimulatedHost ? run.internals.host : this);
    const act = (effect: Effect, signal: AbortSignal) => current().#act(effect, signal);
    const observe = isRehearsal ? ignore : (event: Event) => this.watch.observe(event, current().halted);
    const observeWait = isRehearsal ? ignore : (path: string, span: Span) => this.watch.awaited.set(path, span);
    return this.trial.scenario.workflow(new Calls(run, { db: this.#db, observe, observeWait, act }));
  }

  readonly #act = (effect: Effect, signal: AbortSignal): Promise<number> => {
    const { trial } = this;
    return this.watch.runFunction(effect, signal, async () => {
      try {
        await trial.scenario.behave(trial, effect, signal);
      } catch (error) {
        if (!signal.aborted || this.crashed || !(await trial.resist())) throw error;
      }
      return trial.node.nextValue();
    });
  };

  // Faults.

  /** Lets the trial's fault for this point strike, if it has one. */
  async reach(point: string): Promise<void> {
    if (!this.#trust.valid) return;
    const { clock, node, random } = this.trial;
    const outage = () => random.choice([4, 370, 3700]);
    const expire = () => node.release(this.job.lease.fencing_token);
    switch (this.trial.faultAt(point)) {
      case "crash":
        this.kill();
        clock.after(outage(), expire);
        break;
      case "pause":
        await clock.sleep(outage());
        this.#trust.revoke();
        expire();
        await clock.sleep(outage());
        break;
      case "delay":
        await clock.sleep(outage());
        break;
      case "shutdown":
        this.#draining = true;
        this.halt();
        break;
      case "drain":
        this.#draining = true;
        break;
      case "cancel":
        this.trial.cancel();
    }
  }

  kill(): void {
    this.crashed = true;
    this.#trust.revoke();
    this.gone(lost);
  }

  heartbeat(): void {
    const { cancelReason } = this.trial.node;
    if (!this.#hasLease || !cancelReason) return;
    this.watch.knowsOfCancellation = true;
    this.cancel(cancelReason);
  }

  // The way to the cluster.

  get #hasLease(): boolean {
    return !this.crashed && this.trial.node.token === this.job.lease.fencing_token;
  }

  async #request(method: string, fields: unknown): Promise<wire.Status> {
    const { clock, random, oracle } = this.trial;
    await clock.sleep(1 + random.below(10));
    try {
      return await (method === "FinishJobs" ? this.#finish(fields as Finish) : this.#advance(fields as Advance));
    } catch (error) {
      oracle.report("a request broke the protocol", error);
      return lost;
    }
  }

  async #finish(outcome: Finish): Promise<wire.Status> {
    await this.reach("before write");
    if (!this.#hasLease) return lost;
    this.watch.finishes(outcome);
    return this.trial.node.finish(outcome);
  }

  async #advance(request: Advance): Promise<wire.Status> {
    const { records, turns, suspend, waits } = request;
    const writes = records.length > 0 || turns !== undefined || suspend || waits?.some(({ permit }) => permit);
    if (writes) await this.reach("before write");
    if (!this.#hasLease) return lost;
    if (request.wait_changes?.token) this.trial.counts.add("requests with changes");
    const { permits } = this.trial.node;
    const status = this.trial.node.advance(request);
    if (status.state === "suspended") this.watch.suspends(permits);
    if (writes) await this.reach("after write");
    if (this.crashed) return lost;
    if (status.cancel_reason) this.watch.knowsOfCancellation = true;
    return status;
  }
}
