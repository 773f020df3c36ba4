// Tells a replay when the native timers of its handler start and fire.
import { createHook, executionAsyncResource } from "node:async_hooks";
import { contexts, type Frame } from "./context.js";
import { durationOf } from "./timers.js";

/** Is called when a function starts a native timer, and returns what to call just before that fires. */
type Watcher = (frame: Frame, ms: number) => () => void;

/** By the frames of the handlers. */
const watchers = new Map<Frame, Watcher>();
const onFiring = new WeakMap<object, () => void>();

const hook = createHook({
  init(_id, type, _trigger, timer) {
    const frame = type === "Timeout" ? contexts.getStore()?.frame : undefined;
    const watcher = frame && watchers.get(frame.root);
    if (frame && watcher) onFiring.set(timer, watcher(frame, durationOf(timer as NodeJS.Timeout)));
  },
  before() {
    const timer = executionAsyncResource();
    onFiring.get(timer)?.();
    // An interval that fires again is no timeout.
    onFiring.delete(timer);
  },
});

/** The hook slows down every promise of the process, so it is enabled only while a replay needs it. */
export function watchTimers(root: Frame, watcher: Watcher): void {
  watchers.set(root, watcher);
  hook.enable();
}

export function unwatchTimers(root: Frame): void {
  if (watchers.delete(root) && watchers.size === 0) hook.disable();
}
