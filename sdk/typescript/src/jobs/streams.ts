// What a function writes to the output streams of its job. Spec 10.
import type { Output } from "./output.js";

const overflowNotice = "[lines dropped: they were logged faster than they could be stored]\n";

/** One of a job's output streams. */
export interface Stream {
  /**
   * Adds text, which readers get within about 50 ms. The promise never rejects, and is pending only while
   * the job has 256 KiB waiting to be sent. A job that does not await it loses what exceeds 8 MiB.
   */
  write(text: string): Promise<void>;
}

/** @internal One run of a handler or step. */
export interface Author {
  /** For each stream: the source that it has last written as, and half a character that it has held back. */
  readonly streams: Map<string, { source: string; half: string }>;
  /** Its last log line was dropped, and the log says so. */
  dropsLog: boolean;
}

export function checkStreamName(name: string): void {
  if (typeof name !== "string" || !/^[^\p{Cc}\p{Cs}]+$/u.test(name) || Buffer.byteLength(name) > 64) {
    throw new TypeError("the name of a stream must have 1 to 64 bytes, and no control characters");
  }
}

/** @internal Replaces each run of lines for which there is no room with one notice. */
export function sendLog(output: Output, author: Author, stream: string, source: string, text: string): void {
  const admitted = output.admitLog(text);
  if (admitted) send(output, author, stream, source, text);
  else if (!author.dropsLog) send(output, author, stream, source, overflowNotice);
  author.dropsLog = !admitted;
}

/** @internal */
export function send(output: Output, author: Author, stream: string, source: string, written: string): void {
  const last = author.streams.get(stream) ?? { source: "", half: "" };
  author.streams.set(stream, last);
  // A node accepts only whole characters, so the first half of a surrogate pair waits for the second.
  const all = last.half + written;
  last.half = /[\ud800-\udbff]/.exec(all.slice(-1))?.[0] ?? "";
  const text = all.slice(0, all.length - last.half.length);
  if (text && output.add({ stream, source, first: last.source !== source }, text)) last.source = source;
}
