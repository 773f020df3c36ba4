// Runs workflow code apart from everything else in the process.
import { setImmediate } from "../runtime/real-timers.js";

/** The workflow whose round is in progress. */
export let running: object | undefined;

/** Observes each round. It returns a function that checks what the round has left behind. */
export const guard: { watch?: () => () => void } = {};

/**
 * Calls `action`, and resolves when all the microtasks and ticks that follow from it have run. Nothing else runs
 * between two adjacent immediates, so no timer or I/O can influence their order.
 */
export function runRound(workflow: object, action: () => void): Promise<void> {
  return new Promise((resolve) => {
    let check: (() => void) | undefined;
    setImmediate(() => {
      running = workflow;
      check = guard.watch?.();
      action();
    });
    setImmediate(() => {
      running = undefined;
      check?.();
      resolve();
    });
  });
}

/** Code that awaits this promise is dropped, and the garbage collector frees it. */
export function never(): Promise<never> {
  return new Promise(() => undefined);
}
