import type { AnswerInfo } from "../values/wire.js";

type Integer = number | bigint;

const maxPositions = 8;

/** What a worker has seen of its cluster. A cluster that has lost those writes gives it no jobs. */
export class Positions {
  #fencingToken = 0;
  /** The latest revision for each history ID, oldest first. */
  readonly #revisions = new Map<Integer, Integer>();

  observe(answer: AnswerInfo): void {
    if (answer.revision <= (this.#revisions.get(answer.word) ?? 0)) return;
    this.#revisions.set(answer.word, answer.revision);
    const [oldest] = this.#revisions.keys();
    if (oldest !== undefined && this.#revisions.size > maxPositions) this.#revisions.delete(oldest);
  }

  granted(fencingToken: number): void {
    this.#fencingToken = Math.max(this.#fencingToken, fencingToken);
  }

  headers(): Record<string, string> {
    if (this.#revisions.size === 0) return {};
    return {
      "holdfast-position": [...this.#revisions].map(([word, revision]) => `${revision}.${word}`).join(","),
      "holdfast-fencing-token": String(this.#fencingToken),
    };
  }
}
