// Handlers in which a step races a native timeout.
import { setTimeout as sleep } from "node:timers/promises";
import type { Run } from "holdfast-sdk";
import { deferred } from "./helpers.js";

const nothing = () => null;

/**
 * Returns a handler that pays under a timeout beside another branch. In the second attempt, that branch makes its
 * call only after the payment has ended, so withholding the payment for it makes the timeout fire.
 */
export function payBesideSlowBranch(
  shape: "direct" | "after a step" | "acted on later",
): (run: Run) => Promise<string> {
  let timeoutMs: number | undefined;
  return async (run) => {
    const [paying, called, ended] = [deferred(), deferred(), deferred()];
    const other = async () => {
      await (run.attempt === 2 ? ended.promise.then(() => sleep(20)) : paying.promise);
      const step = run.step("other", () => ended.promise);
      called.resolve();
      await step;
    };
    const pay = async () => {
      if (shape === "after a step") await run.step("reserve", nothing);
      const card = run.step("card", () => called.promise.then(() => "card"));
      paying.resolve();
      return card;
    };
    const pending = other();
    const startedAt = performance.now();
    // The first run has no timeout, so that a busy machine cannot fail the test.
    const paid = await (timeoutMs ? Promise.race([pay(), sleep(timeoutMs, "wallet")]) : pay());
    timeoutMs ??= performance.now() - startedAt + 200;
    ended.resolve();
    if (shape === "acted on later") await pending;
    await Promise.all([run.step("receipt", nothing), pending]);
    return paid;
  };
}

/** Races a step against a timeout that wins, and makes no call until the step has finished. */
export async function loseToTimeout(run: Run, timeout: Promise<unknown>): Promise<string> {
  const timedOut = timeout.then(() => "wallet");
  const card = run.step("card", () => timedOut.then(() => sleep(20, "card")));
  const paid = await Promise.race([card, timedOut]);
  await card;
  return paid;
}
