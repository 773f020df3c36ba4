// Finds the line of the application that an error message should name.
import { framesOf } from "../jobs/traceback.js";

const maxFrames = 50;
const location = /^\s*at (?:async )?(?:.*? \()?(.*:\d+)\)?$/;
const library = /[\\/]node_modules[\\/]|^(ext|native|internal):/;

/** The line may be far below the frames of a database driver. They are formatted only if they are read. */
export function captureStack(): Error {
  const limit = Error.stackTraceLimit;
  Error.stackTraceLimit = maxFrames;
  const stack = new Error();
  Error.stackTraceLimit = limit;
  return stack;
}

export function firstLine(stacks: Error[]): string | undefined {
  const lines = stacks.flatMap(framesOf).map((frame) => location.exec(frame)?.[1]);
  return lines.find((line) => line && !library.test(line));
}
