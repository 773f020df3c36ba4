// Copies what an application logs inside a job to that job's stream "log".
import { Writable } from "node:stream";
import { contexts } from "../engine/context.js";
import { jobLogMuted } from "../runtime/logger.js";
import { outsideWorkflow, positions } from "../workflow/workflow.js";

/**
 * Returns a destination for a logger that all jobs share. What is logged in a handler or step goes to its job's
 * stream `log`, with the running step as its source. It never fails or wakes a job. All text, also from outside of
 * jobs, is passed on to `destination`.
 *
 * ```ts
 * const log = new Console(jobLog(process.stdout)); // or pino(jobLog(process.stdout))
 * ```
 */
export function jobLog(destination?: { write(text: string): unknown }): Writable {
  return new Writable({
    decodeStrings: false,
    // It finishes at once, because a write that was buffered would run in the async context of another.
    write(chunk: string | Buffer, _encoding, done) {
      const text = chunk.toString();
      try {
        copyToJob(text);
        outsideWorkflow(() => destination?.write(text));
      } finally {
        done();
      }
    },
  });
}

function copyToJob(text: string): void {
  if (!jobLogMuted) positions.getStore()?.workflow.log?.(text);
  const context = contexts.getStore();
  // The text of a leaked context may be about another job.
  if (context && !context.leaked && !jobLogMuted) context.frame.root.log?.(context.frame, text);
}
