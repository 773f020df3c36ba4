// The handler's side of output streams: which text is written, and under which source. Spec 10.
import type { Output } from "../jobs/output.js";
import { checkStreamName, send, sendLog, type Stream } from "../jobs/streams.js";
import type { Frame } from "./context.js";
import type { AttemptState } from "./state.js";

/** Further lines before the next recorded call are logged at once. */
const maxHeldLines = 1000;

/** @internal The streams of an attempt. */
export class Streams {
  readonly #attempt: AttemptState;
  readonly #output: Output;
  /** The handler has started something that no earlier attempt has recorded. */
  #advanced = false;
  /**
   * What the handler has written outside steps since its last call, while recorded calls were unreached. It is
   * a repeat if the next call is one of those. It is new if a deploy has removed them.
   */
  #held: (() => void)[] = [];
  /** The same for the lines of the application's loggers. It is undefined once they have been released. */
  #lines: (() => unknown)[] | undefined = [];

  constructor(attempt: AttemptState, output: Output) {
    this.#attempt = attempt;
    this.#output = output;
  }

  open(name: string): Stream {
    checkStreamName(name);
    const attempt = this.#attempt;
    const opener = attempt.context.frame;
    return {
      write: (text) => {
        if (typeof text !== "string") throw new TypeError(`stream "${name}" takes strings, not ${typeof text}`);
        // The listener of an event emitter may run outside the context of the step that added it.
        const { frame } = attempt.context;
        this.#write(opener.isInside(frame) ? opener : frame, name, text);
        return this.#output.room();
      },
    };
  }

  /** Unlike a write, logging does not count as activity, and a line that comes too late is not worth a warning. */
  log(frame: Frame, text: string): void {
    const { recording, held } = this.#attempt;
    if (recording && held && !frame.returned) this.#add(frame, "log", text, sendLog);
  }

  #write(frame: Frame, stream: string, text: string): void {
    const attempt = this.#attempt;
    if (frame.returned) {
      // The step may be recorded, or be running again.
      this.#output.warnOnce("stream text dropped: its step or handler had returned", { stream, step: frame.path });
      return;
    }
    // A step in flight keeps the job from being suspended anyway.
    if (!frame.parent || !frame.inFlight) attempt.active();
    this.#add(frame, stream, text, send);
  }

  #add(frame: Frame, stream: string, text: string, sender: typeof send): void {
    const attempt = this.#attempt;
    const source = frame.parent ? frame.path : handlerSource(frame);
    const replaying = !frame.parent && !this.#advanced && attempt.journal.unreached.size > 0;
    const write = () => sender(this.#output, frame, stream, source, text);
    if (replaying) this.#held.push(write);
    else write();
  }

  /** Reports whether a function is the handler, and is before a recorded call. */
  replays(frame: Frame): boolean {
    const { journal, rules } = this.#attempt;
    return !frame.parent && this.#lines !== undefined && journal.unreached.size > 0 && !rules.canceled;
  }

  holdLine(emit: () => unknown): boolean {
    const lines = this.#lines;
    if (!lines || lines.length >= maxHeldLines || !this.replays(this.#attempt.root.frame)) return false;
    lines.push(emit);
    return true;
  }

  /** Logs the held lines, because the handler has started something new, or is over. */
  releaseLines(): void {
    const lines = this.#lines ?? [];
    this.#lines = undefined;
    for (const emit of lines) {
      try {
        emit();
      } catch (error) {
        this.#attempt.warn("failed to log a line that a replay had held", { error });
      }
    }
  }

  /** The handler has reached a call that is recorded. */
  replayed(): void {
    this.#held = [];
    this.#lines &&= [];
  }

  /** The handler has started something new, or has succeeded. */
  advance(): void {
    this.#advanced = true;
    for (const write of this.#held.splice(0)) write();
    this.releaseLines();
  }
}

/** A worker in another language goes by the second number. */
function handlerSource({ callsMade, namedCalls }: Frame): string {
  return namedCalls > 0 ? `/${callsMade}@${namedCalls}` : `/${callsMade}`;
}
