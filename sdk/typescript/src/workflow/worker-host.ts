// Runs an attempt within its job's timeouts, and stores its outcome.
import { bootClock } from "../runtime/time.js";
import { lost } from "../transport/channel.js";
import { Upload } from "../transport/large.js";
import { codes } from "../values/codes.js";
import { type Ending, endingOf, failureFor } from "../values/failure.js";
import type * as wire from "../values/wire.js";
import type { Attempt } from "./attempt.js";
import { type Host, release } from "./host.js";

const timeoutCheckMs = 1000;

export async function runAttempt(host: Host, attempt: Attempt): Promise<Ending> {
  const advice = "submit it without once, and pass that option to its steps";
  if (host.job.confirm_start)
    host.fault(failureFor(codes.invalidStep, `a workflow cannot run at most once: ${advice}`));
  if (!host.job.checking && !host.halted) watchTimeouts(host);
  await host.reclaimSlot(); // a lender may have returned during the poll
  await host.host.report("handler_began");
  await attempt.run();
  await host.host.report("handler_returned");
  for (const spawn of host.spawns.values()) spawn.end({ error: host.cleanupSignal.reason });
  await host.output.flush();
  const ending = await finish(host);
  host.ended ??= lost; // a hung function must write no more text
  return ending;
}

function watchTimeouts(host: Host): void {
  const { timeout_ms, may_time_out_at } = host.job;
  const later = (ms: number, action: () => void) => {
    if (!host.halted) host.cleanupSignal.addEventListener("abort", host.after(ms, action));
  };
  const check = () => void host.checkTimeout().then(() => later(timeoutCheckMs, check));
  // The node counts a release after that time as the attempt's timeout.
  if (timeout_ms) later(timeout_ms, () => host.halt(release, "the attempt timed out"));
  if (may_time_out_at !== undefined) later(may_time_out_at - bootClock(), check);
}

async function finish(host: Host): Promise<Ending> {
  if (host.ended && host.ended.state !== "lost") return endingFor(host, host.ended, release);
  const { held, verdict = release } = host;
  const outcome = held && !host.output.abandoned ? verdict : release;
  const upload = "result" in outcome ? Upload.of(outcome.result) : undefined;
  const reply = await host.request("FinishJobs", fieldsOf(host, outcome, upload), upload).catch(host.crash);
  if (!reply && host.verdict === outcome) host.verdict = release;
  if (!reply) return upload ? finish(host) : { outcome: "lost" };
  if (!("rejected" in reply)) return held ? endingFor(host, reply, outcome) : { outcome: "lost" };
  // A firewall may object to the text of a failure, and accept another.
  const code = reply.proxyFault ?? codes.outputRefused;
  if ("release" in outcome || ("failure" in outcome && outcome.failure.code === code)) return { outcome: "lost" };
  host.warn("failed to finish job attempt", { error: reply.rejected });
  host.verdict = { failure: failureFor(code, reply.rejected) };
  return finish(host);
}

function fieldsOf(host: Host, outcome: wire.Outcome, upload: Upload | undefined): object {
  // After a failure that is not final, a canceled job gets another attempt to clean up.
  if ("failure" in outcome)
    return { ...outcome, cleaning_up: outcome.failure.final && host.cancelReason !== undefined };
  if ("release" in outcome) return outcome;
  const field = outcome.continues ? "next_input" : "result";
  return upload ? { [`large_${field}`]: upload } : { [field]: outcome.result };
}

function endingFor(host: Host, { state, error }: wire.Status, outcome: wire.Outcome): Ending {
  if (state === "suspended") return { outcome: "waiting" };
  if (state === "lost") return { outcome: "lost" };
  if ("failure" in outcome) return outcome.workflow?.canceled ? { outcome: "cancelled" } : endingOf(outcome.failure);
  if (error && !host.ended) host.warn("the node ended the job attempt", { ...error });
  if (error) return error.code === codes.cancelled ? { outcome: "cancelled" } : { outcome: "failed", error };
  if ("release" in outcome) return { outcome: "released" };
  return { outcome: outcome.continues ? "continued" : "completed" };
}
