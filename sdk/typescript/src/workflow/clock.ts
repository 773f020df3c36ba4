// Gives workflow code the same `Date.now()`, `new Date()` and `Math.random()` in every replay.
// They are replaced only during a round, because libraries compare `Date` with a reference that they have saved.
import { linesOf, withFrames } from "../jobs/lines.js";
import { hashOf } from "../values/leaves.js";
import { type Position, positions, workflowCode } from "./workflow.js";

/** A sampled span or a line of the log needs the real time, and must not shift the workflow's random numbers. */
const observerLine = /node_modules[\\/](@opentelemetry|@sentry|dd-trace|pino|winston|logform)[\\/]/;
const framesToCaller = 6;
const randomBits = 52;

/** Returns the caller's position if it is to get replayable values. */
function replayable(): Position | undefined {
  const position = workflowCode();
  if (!position?.workflow.seed || position.isSchema) return undefined;
  const [line = ""] = linesOf([withFrames(framesToCaller, () => new Error())]);
  return observerLine.test(line) ? undefined : position;
}

/** Each scope has its own sequence, so that a repair of one item of a map changes no numbers of another. */
function nextRandom({ workflow: { seed, draws }, scope }: Position): number {
  const count = (draws.get(scope) ?? 0) + 1;
  draws.set(scope, count);
  return parseInt(hashOf(`${seed} ${scope} ${count}`).slice(0, randomBits / 4), 16) / 2 ** randomBits;
}

/** Runs a schema, which the SDK calls more often in the first run than in a replay, and whose defaults it records. */
export function asSchema<T>(fn: () => T): T {
  const position = positions.getStore();
  return position ? positions.run({ ...position, isSchema: true }, fn) : fn();
}

/** Returns a function that restores the originals, which may be the fakes of a test. */
export function replaceClock(): () => void {
  const [original, now, random] = [Date, Date.now.bind(Date), Math.random.bind(Math)];
  const time = () => replayable()?.workflow.nowMs ?? now();
  const date = new Proxy(original, {
    apply: () => new original(time()).toString(),
    construct: (_, args, target) => Reflect.construct(original, args.length > 0 ? args : [time()], target) as Date,
  });
  const draw = () => {
    const position = replayable();
    return position ? nextRandom(position) : random();
  };
  const restores = [
    replace(globalThis, "Date", date),
    replace(original.prototype, "constructor", date),
    replace(original, "now", time),
    replace(Math, "random", draw),
  ];
  return () => restores.forEach((restore) => restore());
}

function replace(owner: object, name: string, value: unknown): () => void {
  const original: unknown = Reflect.get(owner, name);
  Reflect.set(owner, name, value);
  return () => void Reflect.set(owner, name, original);
}
