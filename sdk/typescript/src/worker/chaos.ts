import { displayPath } from "../jobs/path.js";
import type { Logger } from "../runtime/logger.js";
import { Pool } from "../transport/pool.js";
import type * as wire from "../values/wire.js";

type Reporter = (lease: wire.Lease, event: string, step?: string) => Promise<void>;

const reportTimeoutMs = 60_000;

/** Returns a function that reports to `holdfast break`, if that started this process. See docs/reference/chaos.md. */
export function chaosReporter(logger: Logger): Reporter | undefined {
  const url = process.env.HOLDFAST_BREAK;
  if (!url) return undefined;
  logger.warn("HOLDFAST_BREAK is set: every handler and step waits for a report; unset it outside chaos tests", {
    url,
  });
  const pool = new Pool({});
  return async ({ job_id: job, fencing_token }, event, step) => {
    const body = JSON.stringify({ event, job, fencing_token, name: step && displayPath(step) });
    try {
      const headers = { "content-type": "application/json" };
      const reply = await pool.send(url, {
        method: "POST",
        headers,
        body,
        signal: AbortSignal.timeout(reportTimeoutMs),
      });
      await reply.body();
    } catch {
      // A missing report only leaves a check without evidence, and must not change what is being tested.
    }
  };
}
