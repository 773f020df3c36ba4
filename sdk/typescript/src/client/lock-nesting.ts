// Recognizes a block that would wait for a lock which it holds itself.
import { AsyncLocalStorage } from "node:async_hooks";
import { afterMicrotasks } from "../runtime/time.js";
import type { Connection } from "../transport/connection.js";
import type { LockRequest } from "../transport/lock-channel.js";

/** @internal */
export interface Hold {
  readonly connection: Connection;
  readonly request: LockRequest;
  /** It is true once the lock is lost, or its block has ended. */
  readonly over: () => boolean;
}

const enclosing = new AsyncLocalStorage<readonly Hold[]>();

function currentHolds(): Hold[] {
  return enclosing.getStore()?.filter((hold) => !hold.over()) ?? [];
}

/** @internal */
export function runHolding<T>(hold: Hold, block: () => T): T {
  return enclosing.run([...currentHolds(), hold], block);
}

/** @internal */
export async function checkNesting(connection: Connection, request: LockRequest): Promise<void> {
  if (!waitsForItself(connection, request)) return;
  // A block that starts its successor and returns does not wait for that call.
  await new Promise<void>(afterMicrotasks);
  if (!waitsForItself(connection, request)) return;
  throw new TypeError(
    `lock \`${request.name}\` is already held by this block, which would wait for itself forever: ` +
      "a lock is not reentrant, so pass the held lock down, or set maxWaitMs",
  );
}

/** A lock allows one holder, and no holder shares its name with more than its own call allows. */
function waitsForItself(connection: Connection, request: LockRequest): boolean {
  if (request.maxWaitMs < Infinity) return false;
  const own = currentHolds().filter(
    (hold) => hold.request.name === request.name && isSame(hold.connection, connection),
  );
  return own.length >= Math.min(request.slots ?? 1, ...own.map((hold) => hold.request.slots ?? 1));
}

/** A client that has had no response yet knows its cluster only by the addresses. */
function isSame(held: Connection, wanted: Connection): boolean {
  return wanted.cluster ? wanted.cluster === held.cluster : wanted.nodes.some((node) => held.nodes.includes(node));
}
