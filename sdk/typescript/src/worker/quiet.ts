// Keeps a logger from repeating its lines in a replay.
import { AsyncResource } from "node:async_hooks";
import { contexts } from "../engine/context.js";
import { positions } from "../workflow/workflow.js";

/** The methods that log, in console, pino, winston, bunyan and their like. */
const levels = new Set<PropertyKey>([
  "log",
  "silly",
  "trace",
  "debug",
  "verbose",
  "http",
  "info",
  "warn",
  "error",
  "fatal",
]);

/**
 * Returns a view of a logger that is silent while a handler is replayed, as are the loggers from its `child`. It holds
 * such a line until the handler reaches its next recorded call. If the handler starts something new, fails or returns
 * instead, the line is logged after all. Outside of handlers, and inside steps, nothing changes.
 *
 * ```ts
 * const log = quietInReplay(pino()); // or quietInReplay(console)
 * ```
 */
export function quietInReplay<L extends object>(logger: L): L {
  // The logger itself is always the receiver, because a proxy has none of its private fields.
  return new Proxy(logger, {
    get(_, name) {
      const member: unknown = Reflect.get(logger, name);
      if (typeof member !== "function" || name === "constructor") return member;
      return (...args: unknown[]) => {
        const call = (): unknown => Reflect.apply(member, logger, args);
        if (name === "child") return quietInReplay(call() as object);
        if (!levels.has(name)) return call();
        const position = positions.getStore();
        if (!position || position.step) return hold(call) ? undefined : call();
        return position.workflow.replaying ? undefined : positions.run({ ...position, isLogger: true }, call);
      };
    },
    set: (_, name, value) => Reflect.set(logger, name, value),
  });
}

function hold(emit: () => unknown): boolean {
  const context = contexts.getStore();
  // The line of a leaked context may be about another job.
  if (!context || context.leaked) return false;
  // A logger may read its fields from the async context.
  return context.frame.holdLine?.(AsyncResource.bind(emit)) ?? false;
}
