// This module imports nothing, so that a browser can use it too.

/** A piece of an output stream. `Transcript` applies its `gap` and `reset`. */
export interface StreamChunk {
  text: string;
  /** The step that wrote it, or the part of the handler between two calls. */
  source: string;
  /** The source has run again: discard its earlier text. */
  reset: boolean;
  /** The cluster has dropped text before this chunk: discard all earlier text. */
  gap: boolean;
  /** Where to resume after this chunk, at any node. */
  cursor: string;
}

/** The text of a stream as a reader should show it, with only the latest run of each step. */
export class Transcript {
  #parts: { source: string; text: string }[] = [];

  add({ text = "", source = "", reset, gap }: Partial<StreamChunk>): void {
    if (gap) this.#parts = [];
    if (reset) this.#parts = this.#parts.filter((part) => part.source !== source);
    const last = this.#parts.at(-1);
    if (last?.source === source) last.text += text;
    else this.#parts.push({ source, text });
  }

  toString(): string {
    return this.#parts.reduce((text, part) => text + part.text, "");
  }
}
