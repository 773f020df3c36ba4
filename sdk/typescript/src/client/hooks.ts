import type { Observer, SubmitObserver } from "../jobs/observation.js";
import type { Run } from "../jobs/run.js";

/**
 * Observes submissions, attempts and steps, for tracing and metrics. A hook is called when its operation
 * starts. It cannot change the outcome: what it throws is only logged.
 */
export interface Hooks {
  /** Is called for each submitted job and each new child. It may change the labels, of which a job can have 16. */
  submit?(job: { readonly kind: string; readonly labels: Record<string, string> }): SubmitObserver | undefined;
  /** Is called for each attempt, which is over when its outcome is stored. */
  attempt?(run: Run): Observer | undefined;
  /** Is called for each run of a step's function, so not for a replayed step. `name` includes its scopes. */
  step?(run: Run, name: string): Observer | undefined;
}
