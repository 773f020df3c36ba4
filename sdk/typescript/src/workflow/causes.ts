// Finds the inputs that an error stands for, which a continue would withdraw.
import { isError } from "../runtime/realm.js";
import { StepError } from "../values/errors.js";
import { errorTree, failureOf, isFinal } from "../values/failure.js";

export const timeoutScope = "work.timeout";

const inputs = new WeakMap<object, string[]>();

/** Lets an error stand for a timeout, or for other failures too, so that one continue resumes them all. */
export function standingFor<T>(error: T, paths: string[]): T {
  if (isError(error)) inputs.set(error, paths);
  return error;
}

export function inputsOf(error: unknown): string[] {
  return errorTree(error).flatMap((link) => inputs.get(link as object) ?? (link instanceof StepError ? link.path : []));
}

export function isTimeout(error: unknown): boolean {
  return errorTree(error).some((link) => isError(link) && link.name === "TimeoutError" && inputs.has(link));
}

/** Reports whether every replay would throw the error again, whatever is deployed. */
export function endsJob(error: unknown): boolean {
  // Workflow code has no I/O, so any abort is its own.
  const isAbort = errorTree(error).some((link) => isError(link) && link.name === "AbortError");
  return isAbort || isTimeout(error) || isFinal(failureOf(error, () => true));
}
