// Tells a replay when the native timers of its handler start and fire.
import { durationOf, type Timer } from "../runtime/timers.js";
import type { Frame } from "./context.js";

/** Is called when a function starts a native timer, and returns what to call just before that fires. */
type Watcher = (frame: Frame, ms: number) => () => void;

/** By the frames of the handlers. */
const watchers = new Map<Frame, Watcher>();

export function watchTimers(root: Frame, watcher: Watcher): void {
  watchers.set(root, watcher);
}

export function unwatchTimers(root: Frame): void {
  watchers.delete(root);
}

/** A function has started a native timer. */
export function reportTimer(frame: Frame, timer: Timer): void {
  const onFiring = watchers.get(frame.root)?.(frame, durationOf(timer));
  if (!onFiring || typeof timer._onTimeout !== "function") return;
  const callback = timer._onTimeout.bind(timer);
  timer._onTimeout = (...args: unknown[]) => {
    // An interval that fires again is no timeout.
    timer._onTimeout = callback;
    if (watchers.has(frame.root)) onFiring();
    callback(...args);
  };
}
