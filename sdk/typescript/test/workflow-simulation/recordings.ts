// Records the journals of generated programs, and replays them, perhaps on another runtime.
import { createHash } from "node:crypto";
import { readFileSync } from "node:fs";
import type * as wire from "../../src/values/wire.js";
import { generate } from "./programs.js";
import { scenarioOf } from "./scenario.js";
import { play, type Trial } from "./trial.js";
import { SimulatedHost } from "./worker.js";
import type { Event } from "./world.js";

interface Recording {
  seed: number;
  /** The digest of what the workflow has seen. */
  events: string;
  journal: wire.Call[];
}

/** A runtime may order the branches within one turn in its own way. */
function digestOf(events: Event[]): string {
  const lines = events.map((event) => JSON.stringify(event)).sort();
  return createHash("sha256").update(lines.join("\n")).digest("hex").slice(0, 16);
}

export async function record(seed: number): Promise<Recording> {
  const { oracle, node } = await play(scenarioOf(generate(seed)), seed);
  return { seed, events: digestOf(oracle.events), journal: node.journal.messages() };
}

/** Throws a ViolationError unless the workflow sees all that it saw when it was recorded. */
export async function replay({ seed, events, journal }: Recording): Promise<void> {
  const drive = async (trial: Trial) => {
    const { node, oracle } = trial;
    await new SimulatedHost(trial, { ...node.claim(), journal: [...journal], checking: true }).run();
    oracle.expect(digestOf(oracle.events) === events, "the replay has silently seen something else", oracle.events);
  };
  await play({ ...scenarioOf(generate(seed)), drive }, seed);
}

export function load(file: string | URL): Recording[] {
  const lines = readFileSync(file, "utf8").trim().split("\n");
  return lines.map((line) => JSON.parse(line) as Recording);
}
