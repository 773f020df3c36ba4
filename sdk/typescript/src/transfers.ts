import type { Attempt } from "./attempt.js";
import { Parked, sharedController } from "./context.js";
import { HoldfastError } from "./errors.js";
import { describe } from "./failure.js";
import type { Retry } from "./transport.js";
import { download, type Upload } from "./values.js";
import type * as wire from "./wire.js";

const finalCodes = new Set([
  "InvalidArgument",
  "TooLarge",
  "PermissionDenied",
  "Unsupported",
  "NotFound",
  "LifeEnded",
  "Corrupt",
]);

/**
 * The uploads and downloads of an attempt. They wait for the value store for as long as the worker holds the
 * lease. One that fails halts the attempt and parks its caller, so that it never looks like a step's failure.
 */
export class Transfers {
  readonly #attempt: Attempt;
  #controller: AbortController | undefined;

  constructor(attempt: Attempt) {
    this.#attempt = attempt;
  }

  upload(what: string, upload: Upload): Promise<void> {
    return this.#run("output_refused", `${what} cannot be stored`, (retry) =>
      upload.store(this.#attempt.host.transport, retry),
    );
  }

  download(what: string, value: wire.StoredValue): Promise<unknown> {
    return this.#run("value_lost", `${what} cannot be read`, (retry) =>
      download(this.#attempt.host.transport, value, retry),
    );
  }

  abort(): void {
    this.#controller?.abort();
  }

  async #run<T>(code: "output_refused" | "value_lost", what: string, run: (retry: Retry) => Promise<T>): Promise<T> {
    const attempt = this.#attempt;
    const persists = (tries: number, error: HoldfastError) => {
      if (finalCodes.has(error.code) || !attempt.persists(tries)) return false;
      // That is about every ten seconds.
      if (tries % 25 === 1) attempt.warn(`${what} yet; will retry`, { error: describe(error) });
      return true;
    };
    try {
      if (attempt.held) return await run({ signal: (this.#controller ??= sharedController()).signal, persists });
    } catch (error) {
      const final = !(error instanceof HoldfastError) || finalCodes.has(error.code);
      if (final && attempt.held) attempt.fail(code, `${what}: ${describe(error)}`);
    }
    attempt.proceed();
    attempt.halt();
    throw new Parked();
  }
}
