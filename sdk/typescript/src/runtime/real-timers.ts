// Timers that keep running while a test fakes the application's.
import current, * as imported from "node:timers";

const names = ["setImmediate", "setTimeout", "clearTimeout"] as const;
type Name = (typeof names)[number];

/** The fakes of node:test have other names, and those of Sinon and Vitest have a clock. */
function isReal(name: Name): boolean {
  return imported[name].name === name && !("clock" in imported[name]);
}

function capture<N extends Name>(name: N): (typeof imported)[N] {
  if (isReal(name)) return imported[name];
  // A captured fake would never fire once the test has restored the timers.
  const callCurrent = (...args: unknown[]): unknown => Reflect.apply(current[name], undefined, args);
  return callCurrent as (typeof imported)[N];
}

/** False if fakes were installed before the SDK was loaded. These timers then run only as the test lets them. */
export const hasRealTimers = names.every(isReal);

export const setImmediate = capture("setImmediate");
export const setTimeout = capture("setTimeout");
export const clearTimeout = capture("clearTimeout");

/** Returns a function that clears a new global timer, even if a test installs or removes its fakes until then. */
export function canceler(timer: NodeJS.Timeout, name: "clearTimeout" | "clearInterval"): () => void {
  const clear = globalThis[name];
  return () => (clear === globalThis[name] ? clear(timer) : clearTimeout(timer));
}

/** Expires after `ms` of real time, or sooner if a test advances its fake time. Returns a function that cancels it. */
export function setDeadline(expire: () => void, ms: number): () => void {
  const real = setTimeout(() => {
    cancelGlobal();
    expire();
  }, ms);
  const global = globalThis.setTimeout(() => {
    clearTimeout(real);
    expire();
  }, ms);
  const cancelGlobal = canceler(global, "clearTimeout");
  return () => {
    clearTimeout(real);
    cancelGlobal();
  };
}
