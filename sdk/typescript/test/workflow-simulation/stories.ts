// Runs a written workflow, which has to tell the same story whichever fault strikes. A story has the ending of each
// life of the job, with the steps that ran in it. A step that a fault repeats counts once.
// With HOLDFAST_TEST_CASE_SEEDS=N, each runs with N seeds, and is crashed at many more points.
import { day } from "./clock.js";
import { range } from "./random.js";
import { playWithFaults, type Scenario, type Trial } from "./trial.js";
import type { Effect } from "./world.js";

const seeds = Number(process.env.HOLDFAST_TEST_CASE_SEEDS ?? 0);
const efforts = seeds
  ? { small: { stride: 1, mixes: 3 }, large: { stride: 97, mixes: 1 } }
  : { small: { stride: 0, mixes: 1 }, large: { stride: 0, mixes: 0 } };

/** A plain continue has no starting point. */
export const plain = undefined;

/** A step's argument begins with what it does. What is broken works in the third life. */
async function behave(trial: Trial, effect: Effect, signal: AbortSignal): Promise<void> {
  const { node, oracle, clock, random } = trial;
  const [behavior, ...rest] = effect.argument;
  const isBroken = node.life < 3;
  if (behavior === "down" && isBroken) {
    throw new Error("down");
  } else if (behavior === "stalls" && isBroken) {
    await clock.sleep(day, signal);
  } else if (behavior === "flaky" && !node.journal.starts.has(effect.path)) {
    await clock.sleep(20_000, signal);
    throw new Error("down");
  } else if (behavior === "cancels" && node.life === 1) {
    trial.cancel();
    await clock.sleep(1000, signal);
  } else if (behavior === "takes") {
    await clock.sleep(Number(rest[0]), signal);
  } else if (behavior === "alone") {
    oracle.expect(trial.latestHost?.watch.running.size === 1, "a map is over its limit", effect.path);
    await clock.sleep(25_000, signal);
    await behave(trial, { ...effect, argument: rest }, signal);
  } else {
    await clock.sleep(100 + random.below(400), signal);
  }
}

interface Options {
  /** Where each continue starts. */
  starts?: (string | undefined)[];
  /** Is called at the start of each life. */
  clients?: (trial: Trial) => void;
  size?: keyof typeof efforts;
}

export async function check(
  workflow: Scenario["workflow"],
  stories: string | string[],
  { starts = [plain, plain], clients, size = "small" }: Options = {},
): Promise<void> {
  const runLife = async (trial: Trial) => {
    clients?.(trial);
    const state = await trial.runJob();
    const ran = [...trial.oracle.ran].sort();
    return `${state} [${ran.length < 7 ? ran.join(" ") : "many"}]`;
  };
  const drive = async (trial: Trial) => {
    const lives = [await runLife(trial)];
    for (const start of starts) {
      if (trial.node.state === "completed") break;
      lives.push(trial.continueJob(start) ? await runLife(trial) : "rejected");
    }
    const story = lives.join(", ");
    trial.oracle.expect([stories].flat().includes(story), "the story is another", story);
  };
  for (const seed of range(0, seeds || 1))
    await playWithFaults({ workflow, behave, drive }, seed, {
      faults: ["crash", "pause", "shutdown"],
      ...efforts[size],
    });
}

export function repaired(first: string, again: string, last = again): string {
  return `failed [${first}], failed [${again}], completed [${last}]`;
}
