// Finds out in memory whether a continue would replay, and what it has to discard. Spec 17.5.
import type * as wire from "../values/wire.js";
import type { Call } from "./calls.js";
import { inputsOf, timeoutScope } from "./causes.js";
import type { Host } from "./host.js";
import { Replay } from "./replay.js";
import type { Workflow } from "./workflow.js";

/** Returns the verdict on a workflow that has failed or been canceled. */
export async function verdictOn(host: Host, original: Replay): Promise<wire.WorkflowEnd> {
  const { workflow, delivered } = original;
  const thrown = workflow.ending?.how === "threw" ? inputsOf(workflow.ending.value) : [];
  const cancellations = host.journal.calls.filter(({ type }) => type === "cancellation").map(({ path }) => path);
  const escaped = [...thrown.filter((path) => delivered.has(path)), ...cancellations];
  const failures = host.journal.calls.filter((entry) => isRepeatableFailure(workflow, entry)).map(({ path }) => path);
  let verdict = await tryWithout(new Set([...escaped, ...failures]), host, original);
  const reaction = verdict.obstacle;
  if (reaction) {
    // The workflow cannot have handled a failure that it never got.
    const unseen = failures.filter((path) => !delivered.has(path));
    verdict = await tryWithout(new Set([...escaped, ...unseen]), host, original);
  }
  // Only the operator can tell a fallback from a compensation.
  if (escaped.length === 0) verdict.obstacle = reaction ?? lastUndo(workflow);
  return { ...verdict, canceled: workflow.cancelReason !== undefined };
}

/** The rehearsal throws the workflow's own error again and repeats its cleanup, but corrected code would not. */
function lastUndo({ calls, ending }: Workflow): string | undefined {
  return [...calls.values()].find(({ block, turn = Infinity }) => block.cleansUp && turn >= (ending?.turn ?? 0))?.path;
}

function isRepeatableFailure(workflow: Workflow, { path, done, error, interrupted }: wire.Call): boolean {
  if (path.startsWith(`${timeoutScope}/`)) return true;
  const call = done && error && !interrupted ? workflow.callAt(path) : undefined;
  return call !== undefined && !call.needs?.once;
}

async function tryWithout(inputs: Set<string>, host: Host, original: Replay): Promise<wire.WorkflowEnd> {
  const { workflow: twin, delivered } = await new Replay(host, inputs).start();
  const lostCall = [...original.workflow.calls.values()].find((call) => isLost(call, twin));
  const lostInput = [...original.delivered].find((path) => !inputs.has(path) && !delivered.has(path));
  const isDiscarded = ({ path, interrupted }: wire.Call) =>
    inputs.has(path) || (interrupted && !staysGivenUp(path, twin));
  const discard = host.journal.calls.filter(isDiscarded).map(({ sequence }) => sequence);
  return { discard: discard.sort((a, b) => a - b), obstacle: lostCall?.path ?? lostInput };
}

/** Reports whether a call may have had an effect that a continue would not account for. */
function isLost({ type, path, recorded, digest, item }: Call, twin: Workflow): boolean {
  if (type === "timer" || type === "signal" || !(recorded || twin.journal.get(path))) return false;
  const again = twin.calls.get(path);
  return !again || again.digest !== digest || again.item?.compare(item?.digests ?? []) !== undefined;
}

/** If the workflow would fail again, the code that corrects it may await its last calls. */
function staysGivenUp(path: string, twin: Workflow): boolean {
  const call = twin.calls.get(path);
  return call?.givenUp !== undefined && (call.turn ?? 0) < (twin.ending?.turn ?? Infinity);
}
