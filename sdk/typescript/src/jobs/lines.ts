// Finds the line of the application that an error message should name.
import { framesOf, sdkDirectory } from "./traceback.js";

const maxFrames = 50;
const location = /^\s*at (?:async )?(?:.*? \()?(.*:\d+)\)?$/;
const builtIn = /^(ext|native|internal):/;

/** The line may be far below the frames of a database driver. They are formatted only if they are read. */
export function captureStack(): Error {
  return withFrames(maxFrames, () => new Error());
}

/** Creates an error with at most `count` frames, which are most of an error's cost. */
export function withFrames(count: number, create: () => Error): Error {
  const limit = Error.stackTraceLimit;
  Reflect.set(Error, "stackTraceLimit", count); // an assignment would throw if Error is frozen
  const error = create();
  Reflect.set(Error, "stackTraceLimit", limit);
  return error;
}

/** Returns the lines that belong to neither the runtime nor the SDK. */
export function linesOf(stacks: Error[]): string[] {
  const lines = stacks.flatMap(framesOf).flatMap((frame) => location.exec(frame)?.[1] ?? []);
  return lines.filter((line) => !builtIn.test(line));
}

/** In a bundle without a source map, the first line would be the SDK's own. */
export function firstLine(stacks: Error[]): string | undefined {
  return sdkDirectory && linesOf(stacks).find((line) => !/[\\/]node_modules[\\/]/.test(line));
}
