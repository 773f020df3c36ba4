import type { Logger } from "../runtime/logger.js";
import { nameOf } from "./path.js";

const maxRemembered = 1000;

/** What a worker has learned about one kind of job. */
export class Kind {
  readonly #name: string;
  readonly #logger: Logger;
  readonly #warned = new Set<string>();
  /** The names of the recorded calls that a replay has waited for in vain. Spec 9.12. */
  readonly waivedNames = new Set<string>();
  /** The version that its handler declares. */
  readonly version: number | undefined;

  constructor(name: string, version: number | undefined, logger: Logger) {
    this.#name = name;
    this.version = version;
    this.#logger = logger;
  }

  waive(name: string): void {
    if (this.waivedNames.size < maxRemembered) this.waivedNames.add(name);
  }

  /** A job has made this call, so the handler still has it. */
  expect(path: string): void {
    if (this.waivedNames.size > 0) this.waivedNames.delete(nameOf(path));
  }

  warnOnce(message: string, fields?: Record<string, unknown>): void {
    if (this.#warned.has(message)) return;
    this.#warned.add(message);
    this.#logger.warn(message, { kind: this.#name, ...fields });
  }
}
