// Values over 1 MiB, which pass through a node to and from the cluster's value store. Spec 11.
import { createHash } from "node:crypto";
import { HoldfastError } from "../values/errors.js";
import { Encoded, maxInlineBytes, parse, stringify } from "../values/json.js";
import type * as wire from "../values/wire.js";
import { requestTimeoutMs, type Retry, type Transport } from "./transport.js";

/** A node cuts the connection if the value is corrupt, so a reader cannot tell that from a network fault. */
const maxDamagedReads = 5;
const maxReceipts = 10_000;

/** A large value to be written. In a request, it stands for the reference that `store` has obtained. */
export class Upload {
  readonly value: Encoded;
  #reference: wire.LargeValue | undefined;

  constructor(value: Encoded) {
    this.value = value;
  }

  /** Returns undefined for a value that is sent inline. */
  static of(value: Encoded): Upload | undefined {
    return Buffer.byteLength(value.text) > maxInlineBytes ? new Upload(value) : undefined;
  }

  get size(): number {
    return this.value.text.length;
  }

  toJSON(): wire.LargeValue | undefined {
    return this.#reference;
  }

  /** Makes `store` upload the value again. */
  expire(): void {
    this.#reference = undefined;
  }

  /** Adopts the reference of an earlier upload, if that had the same value. */
  reuse(reference: wire.LargeValue): boolean {
    const same = reference.sha256 === sha256(Buffer.from(this.value.text));
    if (same) this.#reference = reference;
    return same;
  }

  async store(transport: Transport, retry: Retry): Promise<void> {
    if (this.#reference) return;
    const bytes = Buffer.from(this.value.text);
    const announced = { size: bytes.length, sha256: sha256(bytes) };
    let begun: { upload_id: string } | undefined;
    this.#reference = await transport.retry(retry, async (tries) => {
      begun ??= await transport.send<{ upload_id: string }>("BeginUpload", announced, requestTimeoutMs, retry.signal);
      const route = `UploadValue?${new URLSearchParams(begun).toString()}`;
      const read = (body: Buffer) => parse(body.toString()) as wire.LargeValue;
      try {
        return await transport.request(route, bytes, timeoutMs(bytes.length, tries), retry.signal, read);
      } catch (cause) {
        if (!(cause instanceof HoldfastError) || cause.code !== "NotFound") throw cause;
        begun = undefined;
        throw new HoldfastError("OutcomeUnknown", "the upload has expired", { definite: true, cause });
      }
    });
  }
}

/** The uploads that a worker's jobs had not used when they yielded. Each has at most one. */
export class Receipts {
  readonly #references = new Map<string, wire.LargeValue>();

  keep(jobId: string, upload: Upload): void {
    const reference = upload.toJSON();
    if (reference) this.#references.set(jobId, reference);
    const [oldest = ""] = this.#references.keys();
    if (this.#references.size > maxReceipts) this.#references.delete(oldest);
  }

  /** Reports whether the job has uploaded the value before. */
  reuse(jobId: string, upload: Upload): boolean {
    const reference = this.#references.get(jobId);
    this.#references.delete(jobId);
    return reference !== undefined && upload.reuse(reference);
  }
}

/** An item of a request, which may refer to an upload. Without the reference, its text is good only for its size. */
export class Item extends Encoded {
  readonly upload: Upload | undefined;
  readonly #fields: object | undefined;

  constructor(fields: object, upload?: Upload) {
    super(stringify(fields));
    this.upload = upload;
    this.#fields = upload && fields;
  }

  toJSON(): object {
    return this.#fields ?? this;
  }
}

/** Reads, verifies and parses a value. If the store has lost or changed it, the code is `NotFound` or `Corrupt`. */
export async function download(transport: Transport, value: wire.StoredValue, retry: Retry): Promise<unknown> {
  return parse(await downloadText(transport, value, retry));
}

/** Like `download`, but returns the JSON as it is stored. */
export async function downloadText(transport: Transport, value: wire.StoredValue, retry: Retry): Promise<string> {
  const { job_id, entry, generation } = value.location;
  const route = `ReadValue?${new URLSearchParams({ job_id, entry, generation: String(generation) }).toString()}`;
  let damaged = 0;
  const verify = (body: Buffer) => {
    if (body.length === value.size && sha256(body) === value.sha256) return body;
    const code = ++damaged < maxDamagedReads ? "OutcomeUnknown" : "Corrupt";
    throw new HoldfastError(code, `the value "${entry}" of job ${job_id} is incomplete or corrupt`, { definite: true });
  };
  const body = await transport.retry(retry, (tries) =>
    transport.request(route, undefined, timeoutMs(value.size, tries), retry.signal, verify),
  );
  return body.toString();
}

function sha256(bytes: Buffer): string {
  return createHash("sha256").update(bytes).digest("hex");
}

/** The first try allows for 1 MB a second, and later ones for slower links. */
function timeoutMs(size: number, tries: number): number {
  return requestTimeoutMs + Math.ceil(size / 1000) * Math.min(1 + tries, 10);
}
