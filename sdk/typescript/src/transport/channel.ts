// The messages between a worker and its thread. The thread makes all of the worker's calls, so that no
// handler can delay them by blocking the event loop.
import { setImmediate } from "../runtime/real-timers.js";
import type { Cell } from "../runtime/time.js";
import type { HoldfastError } from "../values/errors.js";
import type * as wire from "../values/wire.js";
import type { Connection } from "./connection.js";

export interface ThreadConfig {
  connection: Connection;
  worker: {
    id: string;
    kinds: string[];
    host: string;
    version: string | undefined;
    slots: number;
    handler_versions: { kind: string; version: number }[];
    workflows: { kind: string; language: string; version?: number }[];
  };
  leaseMs: number;
  maxHung: number;
  prefetch: boolean;
  reclaim: boolean;
  /** The CA certificates that the main thread trusts by default. */
  certificates: string[] | undefined;
  /** Encoded JobSchedule messages. */
  schedules: string[];
  /** The kinds whose workflows are kept in memory. */
  keptKinds: string[];
  cacheLimits: { maxBytes: number; idleMs?: number };
}

/** The attempts that have lent their slots. */
export interface Lending {
  /** How many wait for a child. */
  parents: number;
  /** How many wait for room or for the value store, or have only their result left to store. */
  stalled: number;
  /** Polls leave out these kinds, because they would take the last slots. */
  stalledKinds: ReadonlySet<string>;
}

export type Method = "AdvanceJobs" | "FinishJobs";

/** The response for one attempt, or why the node will never accept its request. */
export type Reply = wire.Status | { rejected: string; proxyFault: HoldfastError["proxyFault"] };

/** `key` identifies an attempt, which has at most one request in flight. */
export type ToThread =
  | { type: "request"; key: number; method: Method; body: string }
  | { type: "yielded"; key: number }
  | { type: "ran"; ms: number }
  | { type: "free"; key: number }
  // Follows each attempt of a kept kind. With `bytes`, its workflow stays until the thread evicts or resumes it.
  | { type: "ended"; key: number; jobId: string; bytes?: number }
  | { type: "hung"; count: number }
  | { type: "lent"; lending: Lending }
  | { type: "trust"; certificates: string[] }
  | { type: "drain" }
  | { type: "hurry" };

export type FromThread =
  | { type: "attempt"; key: number; job: wire.Attempt; trust: Cell }
  | { type: "reply"; key: number; reply: Reply }
  | { type: "blocked"; key: number; waitedMs: number; needsStore: boolean }
  | { type: "cancel"; key: number; reason: string }
  | { type: "gone"; key: number; status: wire.Status }
  | { type: "evict"; key: number }
  | { type: "warn"; message: string; fields: Record<string, unknown> }
  | { type: "cluster"; id: string | undefined }
  | { type: "fatal"; code: string; message: string }
  | { type: "drained" };

export const lost: wire.Status = { state: "lost", recorded: [], resolved: [], offers: [], recheck_ms: 0 };

/** Returns a function that collects items, and passes those of one turn of the event loop to `flush`. */
export function perTurn<T>(flush: (items: T[]) => void): (item: T) => void {
  const items: T[] = [];
  return (item) => {
    if (items.push(item) === 1) setImmediate(() => flush(items.splice(0)));
  };
}
