import { requestTimeoutMs, type Transport } from "../transport/transport.js";
import { parse, stringify } from "../values/json.js";
import type * as wire from "../values/wire.js";

const journalBytes = 1024;
const pageBytes = 256;

/** The start of a journal, up to the position `end`. */
interface Prefix {
  id: string;
  end: number;
  /** The node's responses. They stay encoded, because handlers may change the values they get. */
  pages: Uint8Array[];
  bytes: number;
}

/** Reads long journals, and retains them so that a job's next attempt reads only what is new. */
export class Journals {
  readonly #transport: Pick<Transport, "request">;
  readonly #maxBytes: number;
  /** By job, the least recently used first. */
  readonly #prefixes = new Map<string, Prefix>();
  #bytes = 0;

  constructor(transport: Pick<Transport, "request">, maxBytes = 64 << 20) {
    this.#transport = transport;
    this.#maxBytes = maxBytes;
  }

  /** Adds the cached part of its journal to an attempt that a poll has just returned. */
  restore(job: wire.Attempt): void {
    const { job_id, inherited } = job.lease;
    const prefix = this.#prefixes.get(job_id);
    this.forget(job_id);
    if (!prefix || prefix.id !== job.journal_id || prefix.end > inherited) return;
    this.#put(job_id, prefix);
    for (const page of prefix.pages) append(job, decode(page));
    job.journal_after = prefix.end;
  }

  /** Adds the next page of its journal to an attempt. */
  async readPage(job: wire.Attempt, after: number, signal: AbortSignal): Promise<void> {
    const { job_id } = job.lease;
    const body = stringify({ job_id, after });
    const { page, text } = await this.#transport.request("ReadJournal", body, requestTimeoutMs, signal, (text) => ({
      page: decode(text),
      text,
    }));
    append(job, page);
    job.journal_after = page.journal_after;
    if (page.journal_id === job.journal_id) this.#extend(job_id, after, page, text);
  }

  forget(jobId: string): void {
    this.#bytes -= this.#prefixes.get(jobId)?.bytes ?? 0;
    this.#prefixes.delete(jobId);
  }

  /** Caches a page if it continues the prefix and fits. Of a longer journal, the start is cached. */
  #extend(jobId: string, after: number, page: wire.JournalPage, text: Buffer): void {
    const { journal_id: id, journal_end: end } = page;
    if (id === undefined || end === undefined) return;
    const prefix = this.#prefixes.get(jobId) ?? { id, end: 0, pages: [], bytes: journalBytes };
    const bytes = prefix.bytes + text.length + pageBytes;
    if (prefix.id !== id || prefix.end !== after || bytes > this.#maxBytes) return;
    this.forget(jobId);
    prefix.end = end;
    if (page.journal.length > 0 || page.trace?.length) {
      prefix.pages.push(new Uint8Array(text)); // a small Buffer would retain the pool that it is a part of
      prefix.bytes = bytes;
    }
    this.#put(jobId, prefix);
  }

  #put(jobId: string, prefix: Prefix): void {
    for (const oldest of this.#prefixes.keys()) {
      if (this.#bytes + prefix.bytes <= this.#maxBytes) break;
      this.forget(oldest);
    }
    this.#prefixes.set(jobId, prefix);
    this.#bytes += prefix.bytes;
  }
}

const decoder = new TextDecoder();

function decode(text: Uint8Array): wire.JournalPage {
  return parse(decoder.decode(text)) as wire.JournalPage;
}

function append(job: wire.Attempt, page: wire.JournalPage): void {
  for (const call of page.journal) job.journal.push(call);
  for (const event of page.trace ?? []) job.trace?.push(event);
}
