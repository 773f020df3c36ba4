// Plays a scenario on a simulated cluster, once for each fault that can strike it.
import assert from "node:assert/strict";
import { Clock, day } from "./clock.js";
import { SimulatedDatabase } from "./database.js";
import type { Start } from "./journal.js";
import { Memories } from "./memory.js";
import { SimulatedNode } from "./node.js";
import { Counts, Oracle } from "./oracle.js";
import { Random, range } from "./random.js";
import { SimulatedHost } from "./worker.js";
import type { Calls, Effect } from "./world.js";

export type Fault = "crash" | "pause" | "delay" | "shutdown" | "drain" | "cancel";
/** The fault for each point that is struck, by the number of the point. */
type Plan = Record<number, Fault>;

const allFaults: Fault[] = ["crash", "pause", "delay", "shutdown", "drain", "cancel"];
const maxAttempts = 500;

export interface Scenario {
  workflow(calls: Calls): Promise<unknown>;
  /** What the functions of steps do. */
  behave(trial: Trial, effect: Effect, signal: AbortSignal): Promise<void>;
  /** Runs the job, and acts as its clients. */
  drive(trial: Trial): Promise<void>;
  /** The number of workers, if they keep the workflow in memory. */
  keepers?: number;
  /** The node retains the waits, however few there are. */
  retainsWaits?: boolean;
}

/** The engine has broken a promise. */
export class ViolationError extends Error {}

export class Trial {
  readonly scenario: Scenario;
  readonly counts: Counts;
  readonly random: Random;
  readonly node: SimulatedNode;
  readonly clock = new Clock();
  readonly database = new SimulatedDatabase();
  readonly oracle = new Oracle(this);
  /** Those whose attempts have not ended. */
  readonly hosts = new Set<SimulatedHost>();
  latestHost: SimulatedHost | undefined;
  points = 0;
  readonly #plan: Plan;
  readonly #memories: Memories;

  constructor(scenario: Scenario, seed: number, plan: Plan, counts: Counts) {
    this.scenario = scenario;
    this.counts = counts;
    this.random = new Random(~seed); // the program has come from the seed itself
    this.node = new SimulatedNode(this.clock, this.random);
    this.#plan = plan;
    this.#memories = new Memories(seed, scenario.keepers ?? 0);
  }

  faultAt(point: string): Fault | undefined {
    const fault = this.#plan[this.points++];
    if (fault) this.counts.add(fault === "crash" ? `crash ${point}` : fault);
    return fault;
  }

  get hasHadItsOnlyFault(): boolean {
    const struck = Object.keys(this.#plan);
    return struck.length === 1 && this.points > Number(struck[0]);
  }

  /** An aborted function may be slow, or even hang. Reports whether it still succeeds. */
  async resist(): Promise<boolean> {
    await this.clock.sleep(this.random.chance(0.04) ? 12_000 : this.random.choice([0, 0, 20, 20, 400]));
    return this.random.chance(0.2);
  }

  cancel(): void {
    this.node.cancel();
    this.clock.after(this.random.below(100), () => this.latestHost?.heartbeat());
  }

  /** Runs the job to its end, lets a week pass, and returns the job's state. */
  async runJob(): Promise<string> {
    const { node, oracle } = this;
    for (let attempts = 0; node.state === "running"; attempts++) {
      assert(attempts < maxAttempts, "the job does not end");
      this.#runAttempt().catch((error: unknown) => oracle.report("an attempt has thrown", error));
      await new Promise<void>((resolve) => (node.onClaimable = resolve));
    }
    oracle.jobEnds();
    // A worker that has lost its lease may still be at work.
    await this.clock.sleep(7 * day);
    oracle.checkDatabase();
    oracle.expectNone(
      Array.from(this.hosts, ({ job }) => job.lease),
      "an attempt does not end",
    );
    return node.state;
  }

  async #runAttempt(): Promise<void> {
    const job = this.node.claim();
    const { kept, keep } = this.#memories.assign(job, this.node);
    if (kept) this.counts.add(kept.host === this.latestHost ? "resumes" : "resumes after other workers");
    const host = new SimulatedHost(this, job, kept);
    this.latestHost = host;
    this.hosts.add(host);
    keep(await host.run());
    this.hosts.delete(host);
  }

  /** Reports whether the node has accepted it. */
  continueJob(start: Start, includeOnce = false): boolean {
    const { journal, verdict } = this.node;
    const outsideVerdict = [...journal.outcomes.values()].filter(({ sequence }) => !verdict.discard.includes(sequence));
    const reopened = this.node.continueJob(start, includeOnce);
    if (reopened) this.oracle.jobContinues(start, includeOnce, reopened, outsideVerdict);
    return reopened !== undefined;
  }
}

/** Returns the trial, or throws a ViolationError. Only one trial can run at a time. */
export async function play(scenario: Scenario, seed: number, plan: Plan = {}, counts = new Counts()): Promise<Trial> {
  const trial = new Trial(scenario, seed, plan, counts);
  const { oracle, node, clock } = trial;
  let isOver = false;
  counts.add("trials");
  scenario.drive(trial).then(
    () => (isOver = true),
    (error: unknown) => oracle.report("the scenario has thrown", error),
  );
  const obstacle = await clock.run(() => isOver || oracle.problem !== undefined);
  if (obstacle) oracle.report("the job does not end", obstacle);
  if (!oracle.problem) return trial;
  for (const host of trial.hosts) host.kill();
  const journal = node.journal.messages().map((message) => JSON.stringify(message));
  const where = `seed ${seed}, faults ${JSON.stringify(plan)}, life ${node.life}`;
  throw new ViolationError(`${oracle.problem} (${where})\n${journal.join("\n")}`);
}

/** Crashes the worker at every `stride`th point, or at none for 0. Then it plays some random mixes of faults. */
export async function playWithFaults(
  scenario: Scenario,
  seed: number,
  { faults = allFaults, stride = 1, mixes = 3, counts = new Counts() } = {},
): Promise<void> {
  const { points } = await play(scenario, seed, {}, counts);
  for (let point = seed % stride; stride > 0 && point < points; point += stride)
    await play(scenario, seed, { [point]: "crash" }, counts);
  const random = new Random(seed);
  for (let mix = 0; mix < mixes; mix++) await play(scenario, seed, randomPlan(random, points, faults), counts);
}

function randomPlan(random: Random, points: number, faults: Fault[]): Plan {
  const strike = () => [random.below(points + 4), random.choice(faults)] as const;
  return Object.fromEntries(range(0, random.choice([2, 4, 8])).map(strike));
}

/** Checks that workers which keep the workflow in memory change nothing, first without faults and then with some. */
export async function compareWithMemory(scenario: Scenario, seed: number, counts: Counts): Promise<void> {
  const storyOf = ({ node, oracle }: Trial) => JSON.stringify([node.state, node.journal.messages(), oracle.events]);
  const compare = async (plan: Plan) => {
    const replayed = await play(scenario, seed, plan);
    const resumed = await play({ ...scenario, keepers: 1 + (seed % 3) }, seed, plan, counts);
    if (storyOf(resumed) === storyOf(replayed)) return replayed;
    const where = `seed ${seed}, faults ${JSON.stringify(plan)}`;
    throw new ViolationError(`resuming differs from replaying (${where})\n${storyOf(resumed)}\n${storyOf(replayed)}`);
  };
  const { points } = await compare({});
  await compare(randomPlan(new Random(seed), points, allFaults));
}
