// Turns the end of a workflow into the outcome for FinishJobs.
import { codes } from "../values/codes.js";
import { changeOfNextInput } from "../values/conversions.js";
import { difference } from "../values/difference.js";
import { describe, isCancellation } from "../values/failure.js";
import { type Encoded, parse, stringify } from "../values/json.js";
import { encodeResult } from "../values/round-trip.js";
import type * as wire from "../values/wire.js";
import { inputsOf, isTimeout } from "./causes.js";
import { type Host, release } from "./host.js";
import { verdictOn } from "./rehearsal.js";
import { Replay } from "./replay.js";
import type { Workflow } from "./workflow.js";
import type { Writes } from "./writes.js";

const maxCauses = 1000;

export async function outcomeOf(host: Host, replay: Replay, writes: Writes): Promise<wire.Outcome> {
  const { workflow } = replay;
  const { how, value } = workflow.ending ?? {};
  if (workflow.retries) return { failure: host.loggedFailure("job attempt failed", value) };
  if (host.job.checking) {
    // Only an error that no input explains can be the fault of new code.
    const isExplained = how !== "threw" || workflow.cancelReason !== undefined || inputsOf(value).length > 0;
    return isExplained ? release : { failure: finalFailure(host, value) };
  }
  // Bun and Deno report only later that the last turn has handled an error.
  if (workflow.unhandled.size > 0) await workflow.takeTurn(() => undefined);
  const succeeded = how !== "threw" && workflow.cancelReason === undefined;
  reportLostErrors(workflow, succeeded);
  const success = succeeded ? await successOf(host, workflow) : undefined;
  if (writes.due) await writes.write();
  if (success) return success;
  const message = workflow.cancelReason;
  const failure = message === undefined ? finalFailure(host, value) : { code: codes.cancelled, message, final: true };
  return { failure, workflow: await verdictOn(host, replay) };
}

function reportLostErrors(workflow: Workflow, succeeded: boolean): void {
  const { warnings, unhandled, ending, cancelReason } = workflow;
  for (const error of unhandled.values()) {
    if (isCancellation(error) || isTimeout(error)) continue;
    const message = `a branch that was never awaited has failed: ${describe(error)}`;
    if (succeeded) workflow.fail(codes.invalidStep, `${message}. Await the branch, or catch its error`);
    warnings.add(codes.stepDropped, message);
  }
  // A canceled job stores no failure.
  if (cancelReason !== undefined && ending?.how === "threw" && !isCancellation(ending.value))
    warnings.add(codes.cleanupFailed, `the cleanup may be incomplete: ${describe(ending.value)}`);
}

function finalFailure(host: Host, error: unknown): wire.Failure {
  const failure = host.loggedFailure("job attempt failed", error);
  const causes = [...new Set(inputsOf(error))].slice(0, maxCauses);
  return { ...failure, causes, final: true, snooze: false };
}

async function successOf(host: Host, workflow: Workflow): Promise<wire.Outcome> {
  const { input, result } = host.registration;
  const continues = workflow.ending?.how === "continued" || undefined;
  const [what, schema] = continues ? ["the next input", input] : ["the workflow's result", result];
  const { encoded, change } = await encodeResult(what, workflow.ending?.value, schema).catch((error: unknown) =>
    workflow.fail(codes.outputRefused, describe(error)),
  );
  workflow.accept(what, change);
  if (continues && input) workflow.accept(what, await changeOfNextInput(input, encoded, workflow.conversions));
  const problem = host.verifies && host.job.strict ? await verify(host, workflow, encoded) : undefined;
  if (problem) {
    const advice = "use clocks and random numbers only in steps, and let no step change a variable";
    // A test should fail at once, and a retry would take the second run for the truth.
    const message = `a second run of the workflow differs from the first: ${problem}. To fix it, ${advice}`;
    workflow.fail(codes.invalidStep, message);
  }
  return { result: encoded, unreached: [], continues };
}

/** Replays the workflow once more, and returns how that differs. */
async function verify(host: Host, original: Workflow, result: Encoded): Promise<string | undefined> {
  const { mismatch, workflow: twin } = await new Replay(host, new Set()).start();
  const callsOf = ({ calls }: Workflow) => [...calls.keys()].sort().join("\n");
  if (mismatch ?? twin.fault) return mismatch ?? twin.fault?.message;
  if (twin.ending?.how === "threw") return `it has failed: ${describe(twin.ending.value)}`;
  if (!twin.done || callsOf(twin) !== callsOf(original)) return "its last calls are others";
  const field = difference("result", parse(stringify(twin.ending?.value)), parse(result.text));
  return field && `it has another ${field}`;
}
