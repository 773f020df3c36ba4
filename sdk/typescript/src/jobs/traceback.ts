// Where an error was thrown. Spec 16.4.
import { isError } from "../runtime/realm.js";
import { StepError } from "../values/errors.js";
import { innerErrors } from "../values/failure.js";

const maxBytes = 8 << 10;
const maxErrors = 16;
/** The failure has the message too, and a long one must not crowd out the frames. */
const maxHeadingLength = 500;

const framePattern = /^\s+at \S/;
const nodeFramePattern = /[ (]node:\S+$/;
/** Such as `JSON.parse (<anonymous>)` and `Promise.all (index 0)`. */
const builtinFramePattern = /\((<anonymous>|native|index \d+)\)$/;

interface Section {
  heading: string;
  frames: string[];
}

/**
 * Returns the names, messages and application frames of an error and of those that it wraps, or undefined if there
 * is no such frame. Unlike util.inspect, it omits their other properties, which may hold a request's credentials.
 * `site` has the stack of a step's call, for a function that only returns a promise and so is in no error's stack.
 */
export function tracebackOf(thrown: unknown, site?: Error): string | undefined {
  let sections: Section[];
  try {
    sections = sectionsOf(thrown, "", new Set());
  } catch {
    return undefined; // a getter of the error has thrown
  }
  if (site && !sections.some(hasFrames) && !(thrown instanceof StepError))
    sections.push({ heading: "In the step that was called", frames: framesOf(site) });
  if (!sections.some(hasFrames)) return undefined;
  return cutMiddle(sections.flatMap(({ heading, frames }) => [heading, ...frames]).join("\n"));
}

function hasFrames({ frames }: Section): boolean {
  return frames.length > 0;
}

function sectionsOf(error: unknown, label: string, seen: Set<Error>): Section[] {
  if (!isError(error) || seen.has(error) || seen.size === maxErrors) return [];
  seen.add(error);
  const heading = label + headingOf(error);
  // The step has its own traceback.
  if (error instanceof StepError) return [{ heading, frames: [] }];
  const inner = innerErrors(error);
  return [
    { heading, frames: framesOf(error) },
    ...inner.slice(0, maxErrors).flatMap((one, i) => sectionsOf(one, `Error ${i + 1} of ${inner.length}: `, seen)),
    ...sectionsOf(error.cause, "Caused by: ", seen),
  ];
}

/** The stack starts with the original message, which the application may have redacted since. */
function headingOf({ name, message, constructor }: Error): string {
  const parts: unknown[] = [name === "Error" ? constructor.name || name : name, message];
  const heading = parts.filter((part) => typeof part === "string" && part !== "").join(": ");
  return heading.length > maxHeadingLength ? `${heading.slice(0, maxHeadingLength)} …` : heading;
}

export function framesOf({ stack, message }: Error): string[] {
  if (typeof stack !== "string") return [];
  // A message can have lines that look like frames.
  const lines = stack.replace(message, "").split("\n");
  const frames = lines.filter((line) => framePattern.test(line));
  // A built-in function belongs to its caller.
  return frames.filter((frame, i) => isApplication(builtinFramePattern.test(frame) ? frames[i + 1] : frame));
}

function isApplication(frame: string | undefined): boolean {
  if (frame === undefined || nodeFramePattern.test(frame) || builtinFramePattern.test(frame)) return false;
  return sdkDirectory === undefined || !frame.includes(sdkDirectory);
}

/** A bundle has no directory for the SDK, so its frames cannot be told from the application's. */
export const sdkDirectory = findSdkDirectory();

/** Unlike import.meta.url, this works in CommonJS too, and has the spelling that stacks have. */
function findSdkDirectory(): string | undefined {
  const { stack } = new Error();
  return typeof stack === "string" ? /\((.+[\\/])jobs[\\/]traceback\.[jt]s:\d+/.exec(stack)?.[1] : undefined;
}

/** Keeps the first error and the root cause. Passing through UTF-8 also replaces unpaired surrogates. */
function cutMiddle(text: string): string {
  const bytes = Buffer.from(text);
  if (bytes.length <= maxBytes) return bytes.toString();
  // It leaves room for the mark, and for the replacements of the characters that are cut in two.
  const half = maxBytes / 2 - 16;
  return `${bytes.toString("utf8", 0, half)}\n…\n${bytes.toString("utf8", bytes.length - half)}`;
}
