// The text that a worker's jobs have written to their streams, on its way to the cluster.
import { setTimeout as sleep } from "node:timers/promises";
import { clearTimeout, setImmediate, setTimeout } from "../runtime/real-timers.js";
import { retryDelay } from "../runtime/time.js";
import { isOverProxyLimit, Refusals } from "../transport/proxies.js";
import { isTransient, requestTimeoutMs, type Transport } from "../transport/transport.js";
import { codes } from "../values/codes.js";
import { HoldfastError } from "../values/errors.js";
import { describe } from "../values/failure.js";
import type * as wire from "../values/wire.js";

const gatherMs = 50;
const maxWriteBytes = 256 << 10;
const maxPendingBytes = 8 << 20;
/** A logger cannot wait for room, so its lines are dropped beyond this many pending bytes. */
const maxPendingLogBytes = 1 << 20;
/** Applies to the texts of a write, and to the writes of a request. */
const maxItems = 1000;
/** Counts JSON, which can have six times the bytes of its text. A request may have 2 MiB. */
const maxRequestBytes = 1 << 20;
const maxPieceBytes = 64 << 10;
/** A proxy that rejects a write of this size lets no worker run. */
const minSplitBytes = 256;
const lossNotice = "[text lost: a proxy rejected it]";

interface Piece {
  text: wire.StreamText;
  bytes: number;
}

/** What an output needs from its attempt. */
interface Writer {
  readonly job: wire.Attempt;
  readonly held: boolean;
  readonly recording: boolean;
  persists(tries: number): boolean;
  changed(): void;
  warn(message: string, fields: Record<string, unknown>): void;
}

/** What one attempt has written. It has at most one write in flight. */
export class Output {
  readonly #attempt: Writer;
  readonly #outbox: Outbox;
  #pieces: Piece[] = [];
  /** How many bytes were added, and how many of them are stored or dropped. */
  #added = 0;
  #settled = 0;
  #maxPending = maxPendingBytes;
  #sequence: number;
  /** The limit of a write's JSON, which a proxy may have lowered. */
  #maxSize = maxRequestBytes;
  #waiters: { until: number; resolve: () => void }[] = [];
  readonly #warned = new Set<string>();
  /** The attempt had to give up text that a later one can write, so it must record nothing more. */
  abandoned = false;

  constructor(attempt: Writer, outbox: Outbox, previous?: Output) {
    this.#sequence = previous ? previous.#sequence : 0;
    this.#attempt = attempt;
    this.#outbox = outbox;
  }

  get empty(): boolean {
    return this.#settled === this.#added;
  }

  get #maxPieceBytes(): number {
    return Math.min(maxPieceBytes, this.#maxSize);
  }

  /** Reports whether there is room for a log line. That room is in addition to what other text may take. */
  admitLog(text: string): boolean {
    this.#maxPending = maxPendingBytes + maxPendingLogBytes;
    return this.#added - this.#settled + Buffer.byteLength(text) <= maxPendingLogBytes;
  }

  /** Queues text, and reports whether there was room for it. */
  add(to: Omit<wire.StreamText, "text">, text: string): boolean {
    // A node accepts an expired lease until it is superseded, so the step could be recorded without its text.
    if (this.#attempt.recording && !this.#attempt.held) this.abandoned = true;
    if (this.abandoned || !this.#attempt.held) return false;
    if (this.#added - this.#settled >= this.#maxPending) {
      this.warnOnce("stream text dropped: it is written faster than it is stored; await write", { stream: to.stream });
      return false;
    }
    for (const piece of cut({ ...to, text }, this.#maxPieceBytes)) {
      this.#push(piece);
      this.#added += piece.bytes;
    }
    this.#outbox.schedule(this, this.#added - this.#settled >= maxWriteBytes);
    return true;
  }

  #push({ text, bytes }: Piece): void {
    const last = this.#pieces.at(-1);
    const follows = !text.first && last?.text.stream === text.stream && last.text.source === text.source;
    if (follows && last.bytes + bytes <= this.#maxPieceBytes) {
      last.text.text += text.text;
      last.bytes += bytes;
    } else {
      this.#pieces.push({ text, bytes });
    }
  }

  /** Resolves when a writer may add more. */
  room(): Promise<void> {
    return this.#reached(this.#added - maxWriteBytes);
  }

  /** Sends the text so far at once, and resolves when it is stored or dropped. */
  flush(): Promise<void> {
    if (this.#pieces.length > 0) this.#outbox.schedule(this, true);
    return this.#reached(this.#added);
  }

  #reached(until: number): Promise<void> {
    if (until <= this.#settled) return Promise.resolve();
    return new Promise((resolve) => this.#waiters.push({ until, resolve }));
  }

  /** Removes the next write from the queue, unless it would take no text with this much room for JSON. */
  take(room: number): Write | undefined {
    let [count, bytes, size] = [0, 0, 0];
    for (const piece of this.#pieces) {
      const more = Buffer.byteLength(JSON.stringify(piece.text));
      if (count === maxItems || bytes + piece.bytes > maxWriteBytes || size + more > room) break;
      if (count > 0 && size + more > this.#maxSize) break;
      [count, bytes, size] = [count + 1, bytes + piece.bytes, size + more];
    }
    if (count === 0) return undefined;
    const texts = this.#pieces.splice(0, count).map((piece) => piece.text);
    const body = { lease: this.#attempt.job.lease, sequence: ++this.#sequence, texts };
    return { output: this, body, bytes, size: size + JSON.stringify(body.lease).length, maybeStored: false };
  }

  /** Queues the text of a write again, for smaller writes, and reports whether it could. */
  putBack({ body, bytes, size, maybeStored }: Write): boolean {
    // A node recognizes a repeat only by its sequence number, and the smaller writes get new ones.
    if (maybeStored || (body.texts.length === 1 && bytes <= minSplitBytes)) return false;
    this.#maxSize = Math.max(minSplitBytes, Math.floor(Math.min(size, this.#maxSize) / 2));
    const texts = [...body.texts, ...this.#pieces.map((piece) => piece.text)];
    this.#pieces = texts.flatMap((text) => cut(text, this.#maxPieceBytes));
    this.#outbox.schedule(this, true);
    return true;
  }

  get queued(): boolean {
    return this.#pieces.length > 0;
  }

  settle(bytes: number): void {
    this.#settled = Math.min(this.#settled + bytes, this.#added);
    const waiters = this.#waiters;
    this.#waiters = waiters.filter(({ until }) => until > this.#settled);
    for (const { until, resolve } of waiters) if (until <= this.#settled) resolve();
    this.#attempt.changed();
  }

  /** Reports whether a write that has failed is worth another try. Otherwise it gives up all text. */
  persists(tries: number, error: unknown): boolean {
    if (this.#attempt.persists(tries)) {
      this.warnOnce("WriteStreams failed; will retry", { error: describe(error) });
      return true;
    }
    this.abandoned = true;
    this.#pieces = [];
    this.settle(Infinity);
    return false;
  }

  warnOnce(message: string, fields: Record<string, unknown>): void {
    if (!this.#warned.has(message)) this.#attempt.warn(message, fields);
    this.#warned.add(message);
  }
}

/** Cuts a text between its characters. Passing through UTF-8 also replaces unpaired surrogates. */
function cut({ text, first, ...to }: wire.StreamText, maxBytes: number): Piece[] {
  const pieces: Piece[] = [];
  const bytes = Buffer.from(text);
  for (let start = 0, end; start < bytes.length; start = end) {
    end = Math.min(start + maxBytes, bytes.length);
    while (((bytes[end] ?? 0) & 0xc0) === 0x80) end--;
    const part = { ...to, first: first && start === 0, text: bytes.toString("utf8", start, end) };
    pieces.push({ text: part, bytes: end - start });
  }
  return pieces;
}

interface Write {
  output: Output;
  body: { lease: wire.Lease; sequence: number; texts: wire.StreamText[] };
  /** The bytes of its text, and roughly those of its JSON. */
  bytes: number;
  size: number;
  /** A request with it has had an unknown outcome. */
  maybeStored: boolean;
}

/**
 * Replaces the text of a write with notices for its readers, and reports whether that has changed it.
 * The write keeps its sequence number, so a node that has stored the text ignores them.
 */
function replaceWithNotices({ body }: Write): boolean {
  const replaced = body.texts.every(({ text }) => text === lossNotice);
  const notices = new Map<string, wire.StreamText>();
  for (const text of body.texts) {
    // If a notice for each source was too much as well, each stream gets only one.
    const key = replaced ? text.stream : `${text.stream}\n${text.source}`;
    if (!notices.has(key)) notices.set(key, { ...text, text: lossNotice });
  }
  if (replaced && notices.size === body.texts.length) return false;
  body.texts = [...notices.values()];
  return true;
}

/** Sends the text of all attempts together, with one request in flight. */
export class Outbox {
  readonly #transport: Transport;
  readonly #leaseMs: number;
  readonly #queued = new Set<Output>();
  #timer: NodeJS.Timeout | undefined;
  #due = false;
  #sending = false;

  constructor(transport: Transport, leaseMs: number) {
    this.#leaseMs = leaseMs;
    this.#transport = transport;
  }

  schedule(output: Output, urgent: boolean): void {
    this.#queued.add(output);
    if (urgent) this.#wake();
    else this.#timer ??= setTimeout(() => this.#wake(), gatherMs);
  }

  #wake(): void {
    this.#due = true;
    if (this.#sending) return;
    this.#sending = true;
    // Other attempts may flush in the same turn of the event loop.
    setImmediate(() => void this.#run());
  }

  async #run(): Promise<void> {
    while (this.#due) {
      clearTimeout(this.#timer);
      this.#timer = undefined;
      const writes = this.#take();
      this.#due = this.#queued.size > 0;
      await this.#send(writes);
    }
    this.#sending = false;
  }

  #take(): Write[] {
    const writes: Write[] = [];
    let room = maxRequestBytes;
    for (const output of [...this.#queued].slice(0, maxItems)) {
      const write = output.take(room);
      if (!write && output.queued) break;
      // One that has more text goes to the back, so that it cannot starve the others.
      this.#queued.delete(output);
      if (output.queued) this.#queued.add(output);
      if (write) writes.push(write);
      room -= write?.size ?? 0;
    }
    return writes;
  }

  async #send(writes: Write[]): Promise<void> {
    const drop = (write: Write | undefined, code: string, error: string) =>
      write?.output.warnOnce(`stream text dropped: ${code}`, { error });
    const refusals = new Refusals(this.#leaseMs);
    const mayPass = (error: HoldfastError) => {
      if (error.proxyFault === codes.requestRefused) return writes.length === 1 && !refusals.outlastLease(error);
      // An operator can replace an expired token while the worker runs.
      return isTransient(error) || error.code === "Unauthenticated";
    };
    for (let tries = 1; writes.length > 0; tries++) {
      try {
        const request = { writes: writes.map((write) => write.body) };
        const response = await this.#transport.send<wire.StreamRejections>("WriteStreams", request, requestTimeoutMs);
        for (const { index, code, message } of response.rejected) drop(writes[index], code, message);
        break;
      } catch (error) {
        for (const write of writes) write.maybeStored ||= !(error instanceof HoldfastError && error.definite);
        if (!(error instanceof HoldfastError) || mayPass(error)) {
          writes = writes.filter(({ output }) => output.persists(tries, error));
          if (writes.length > 0)
            await sleep(retryDelay(tries, error instanceof HoldfastError ? error.retryAfterMs : 0));
        } else if (writes.length > 1) {
          // One attempt's mistake must not cost the others their text.
          for (const write of writes.splice(0)) await this.#send([write]);
        } else {
          if (isOverProxyLimit(error)) writes = writes.filter((write) => !write.output.putBack(write));
          for (const write of writes) drop(write, error.code, error.message);
          if (!error.proxyFault || !writes.some(replaceWithNotices)) break;
        }
      }
    }
    for (const { output, bytes } of writes) output.settle(bytes);
  }
}
