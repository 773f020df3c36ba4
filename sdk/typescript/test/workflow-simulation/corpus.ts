// Records journals to a file on one runtime, and replays such files on another:
//
//     node build/test/workflow-simulation/corpus.js record FILE [COUNT]
//     bun build/test/workflow-simulation/corpus.js replay FILE...
//
// After a change to the programs, record test/testdata/workflow-journals.jsonl again. A change to the engine must not
// need that, since it would break the jobs in flight.
import { writeFileSync } from "node:fs";
import { describeProgram, generate } from "./programs.js";
import { range } from "./random.js";
import { load, record, replay } from "./recordings.js";
import { ViolationError } from "./trial.js";

const defaultCount = 30;

async function recordFile(file: string, count: number): Promise<void> {
  let text = "";
  for (const seed of range(0, count)) text += `${JSON.stringify(await record(seed))}\n`;
  writeFileSync(file, text);
}

async function replayFile(file: string): Promise<void> {
  const recordings = load(file);
  let differences = 0;
  for (const recording of recordings) {
    try {
      await replay(recording);
    } catch (error) {
      if (!(error instanceof ViolationError)) throw error;
      differences++;
      process.exitCode = 1;
      console.log(`${describeProgram(generate(recording.seed))}\nVIOLATION: ${error.message}`);
    }
  }
  console.log(`${file}: ${differences} of ${recordings.length} replays differ`);
}

const [action, file, ...rest] = process.argv.slice(2);
if (file && action === "record") await recordFile(file, Number(rest[0] ?? defaultCount));
else if (file && action === "replay") for (const each of [file, ...rest]) await replayFile(each);
else throw new Error("usage: corpus.js record FILE [COUNT], or corpus.js replay FILE...");
