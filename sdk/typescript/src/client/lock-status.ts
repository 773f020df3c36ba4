// Lists and observes locks.
import type { CallOptions } from "../jobs/options.js";
import type { Logger } from "../runtime/logger.js";
import { checkNames, listed } from "../transport/registry.js";
import { longPollMs } from "../transport/sharing.js";
import { isTransient, requestTimeoutMs, type Transport } from "../transport/transport.js";
import type { HoldfastError } from "../values/errors.js";
import { describe } from "../values/failure.js";
import type * as wire from "../values/wire.js";

/** A lock must match all of the fields that are given. The slots of a semaphore have the prefix `NAME/slot-`. */
export interface LockFilter {
  name?: string;
  prefix?: string;
}

/** The state of a lock, or of a semaphore's slot. Times are on the cluster's clock. */
export interface LockStatus {
  name: string;
  kind: string;
  temporary: boolean;
  /** The `owner` of the holder. A free lock lacks it, and the next three fields. */
  holder?: string;
  fencingToken?: number;
  claimedAt?: Date;
  expiresAt?: Date;
  /** The number of waiters, and the first ten. An observer gets none. */
  waiterCount: number;
  waiters: { owner: string; since: Date }[];
}

/** @internal */
export async function* listLocks(
  transport: Transport,
  options: LockFilter & CallOptions & { held?: boolean },
): AsyncGenerator<LockStatus, void, undefined> {
  checkNames("listLocks", options, ["name", "prefix", "held"]);
  const { name, prefix, held, signal } = options;
  const request = { filter: { name, prefix, held } };
  for await (const lock of listed<wire.LockStatus>(transport, "ListLocks", request, "locks", signal))
    yield statusOf(lock);
}

/** @internal */
export async function* observeLocks(
  transport: Transport,
  logger: Logger,
  options: LockFilter & CallOptions,
): AsyncGenerator<LockStatus[], void, undefined> {
  checkNames("observeLocks", options, ["name", "prefix"]);
  const { name, prefix, signal } = options;
  const held = new Map<string, LockStatus>();
  let cursor = "";
  const awaitChanges = async (): Promise<LockStatus[]> => {
    const request = { filter: { name, prefix }, cursor, wait_ms: longPollMs };
    const timeoutMs = longPollMs + requestTimeoutMs;
    const changes = await transport.send<wire.LockChanges>("AwaitLockChanges", request, timeoutMs, signal);
    const locks = changes.relist ? await relist(transport, options, held) : changes.locks.map(statusOf);
    cursor = changes.cursor;
    return locks;
  };
  const persists = (tries: number, error: HoldfastError) => {
    if (!isTransient(error)) return false;
    if (tries === 1) logger.warn("failed to observe locks; will retry", { error: describe(error) });
    return true;
  };
  for (let first = true; ; first = false) {
    const changed: LockStatus[] = [];
    for (const lock of await transport.retry({ signal, persists }, awaitChanges)) {
      if (lock.fencingToken === held.get(lock.name)?.fencingToken) continue;
      changed.push({ ...lock, waiterCount: 0, waiters: [] });
      if (lock.holder === undefined) held.delete(lock.name);
      else held.set(lock.name, lock);
    }
    if (first || changed.length > 0) yield changed;
  }
}

/** Returns the held locks, and as free those that were held before. */
async function relist(transport: Transport, filter: LockFilter, held: Map<string, LockStatus>): Promise<LockStatus[]> {
  const locks = new Map<string, LockStatus>();
  for (const { name, kind, temporary } of held.values())
    locks.set(name, { name, kind, temporary, waiterCount: 0, waiters: [] });
  for await (const lock of listLocks(transport, { ...filter, held: true })) locks.set(lock.name, lock);
  return [...locks.values()];
}

function statusOf(lock: wire.LockStatus): LockStatus {
  const { name, kind, temporary, holder } = lock;
  const waiters = lock.waiters.map(({ owner_id, since_ms }) => ({ owner: owner_id, since: new Date(since_ms) }));
  const status = { name, kind, temporary, waiterCount: lock.waiter_count, waiters };
  if (!holder) return status;
  const times = { claimedAt: new Date(lock.claimed_at_ms), expiresAt: new Date(lock.expires_at_ms) };
  return { ...status, holder, fencingToken: lock.fencing_token, ...times };
}
