// The messages between the callers of `withLock` and the thread that makes the calls of all their locks.
import type { Cell } from "../runtime/time.js";
import type { Connection } from "./connection.js";

/** A wait for a lock, with the defaults applied. */
export interface LockRequest {
  name: string;
  owner: string;
  ttlMs: number;
  maxWaitMs: number;
  kind: string | undefined;
  slots: number | undefined;
  temporary: boolean;
  reclaim: boolean;
}

export type Acquire = { type: "acquire"; key: number; connection: Connection; request: LockRequest; trust: Cell };

/** `key` identifies one call of `withLock`. Every `acquire` is followed by an `end`, and that by an `ended`. */
export type ToLockThread = Acquire | { type: "end"; key: number } | { type: "trust"; certificates: string[] };

export type LockEvent =
  // The cluster that has responded to the wait, with which the caller's client must stay.
  | { type: "cluster"; id: string | undefined }
  | { type: "granted"; id: string; fencingToken: number }
  | { type: "busy"; holder: string | undefined }
  | { type: "failed"; code: string | undefined; message: string; definite: boolean }
  // `error` is that of the latest renewal, or undefined if one has succeeded since.
  | { type: "renewal"; error: string | undefined }
  | { type: "lost"; reason: string }
  | { type: "warn"; message: string; fields: Record<string, unknown> }
  | { type: "ended" };

export type FromLockThread = LockEvent & { key: number };
