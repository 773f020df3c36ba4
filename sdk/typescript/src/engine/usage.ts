// A step's reports of what it has used. Spec 13.5.
import { displayPath } from "../jobs/path.js";
import { type Amounts, splitUsage } from "../values/amounts.js";
import { codes } from "../values/codes.js";
import { PermanentError } from "../values/errors.js";
import type { Attempt } from "./attempt.js";
import type { Frame } from "./context.js";

type Usage = Readonly<Record<string, number | null | undefined>>;

/** @internal The frames of the runs whose functions have received these arguments. */
export const stepFrames = new WeakMap<object, Frame>();

/** @internal Without a step, it takes that of the async context. */
export function reportUsage(attempt: Attempt, usage: Usage, step?: object): void {
  const bound = step && stepFrames.get(step);
  if (step && !bound)
    throw new PermanentError(codes.invalidStep, "reportUsage needs the very argument that the step got");
  const { amounts, faults } = splitUsage(usage, attempt.warnings);
  faults.push(...count(attempt, amounts, bound));
  if (faults.length > 0) throw new PermanentError(codes.invalidStep, faults.join("; "));
}

/** Returns the mistakes of the caller. */
function count(attempt: Attempt, amounts: Amounts, bound: Frame | undefined): string[] {
  const { frame, foreign } = bound ? { frame: bound, foreign: false } : attempt.context;
  // A queue can run the task of a step in any context.
  const strayed = foreign ? attempt.steps.size > 0 || attempt.halted : frame.meter && frame.returned;
  if (!frame.meter && !strayed) return ["reportUsage was called outside of a step: call it in the step's function"];
  if (Object.keys(amounts).length === 0) return [];
  if (strayed) {
    const where = foreign ? "in another async context" : `after step "${displayPath(frame.path)}" had returned`;
    const message = `usage was reported ${where}: pass the step's argument to reportUsage, before its function returns`;
    attempt.warnings.add(codes.usageDropped, message);
    // An error costs the step its result, which is worth it only if a budget would otherwise be overspent.
    const maybeQueued = !bound && !attempt.halted && [...attempt.steps].some((step) => step.working);
    return maybeQueued && attempt.job.budgeted ? [message] : [];
  }
  return frame.meter?.report(amounts) ?? [];
}
