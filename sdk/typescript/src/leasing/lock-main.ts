// The entry point of the thread for locks. It runs until the process exits.
import { once } from "node:events";
import { setTimeout as sleep } from "node:timers/promises";
import { parentPort } from "node:worker_threads";
import type { Logger } from "../runtime/logger.js";
import { bootClock, bootClockStepMs, clockCheckMs, retryDelay, Trust } from "../runtime/time.js";
import { trustCertificates } from "../transport/certificates.js";
import type { Connection } from "../transport/connection.js";
import type { Acquire, LockEvent, ToLockThread } from "../transport/lock-channel.js";
import { HoldfastError } from "../values/errors.js";
import { describe } from "../values/failure.js";
import { LockCluster, maxSessionIdleMs, renewalTimeoutMs } from "./lock-cluster.js";
import { complete, type Grant, LockWaiter } from "./lock-waiter.js";

type Post = (event: LockEvent) => void;

const ends = new Map<number, AbortController>();
const clusters = new Map<string, { cluster: LockCluster; eviction: NodeJS.Timeout }>();

parentPort?.on("message", (message: ToLockThread) => {
  if (message.type === "acquire") void serve(message);
  else if (message.type === "end") ends.get(message.key)?.abort();
  else trustCertificates(message.certificates);
});

/** An application may create a client for each request, and replace its token at any time. */
function clusterOf(connection: Connection, logger: Logger): LockCluster {
  const key = JSON.stringify({ ...connection, cluster: undefined });
  const known = clusters.get(key);
  const fits = connection.cluster ? connection.cluster === known?.cluster.id : !known?.cluster.transport.replaced;
  const cluster = known && fits ? known.cluster : new LockCluster(connection, logger);
  cluster.logger = logger;
  clearTimeout(known?.eviction);
  clusters.set(key, { cluster, eviction: setTimeout(() => clusters.delete(key), maxSessionIdleMs) });
  return cluster;
}

/** Only the caller's `end` starts the release, so the lock outlasts its block, and no grant is left behind. */
async function serve(acquire: Acquire): Promise<void> {
  const { key, connection, request, trust } = acquire;
  const post: Post = (event) => parentPort?.postMessage({ ...event, key });
  const logger: Logger = { warn: (message, fields) => post({ type: "warn", message, fields }) };
  const end = new AbortController();
  const ended = once(end.signal, "abort");
  ends.set(key, end);
  let release: (() => Promise<void>) | undefined;
  try {
    const cluster = clusterOf(connection, logger);
    const responded = () => {
      if (connection.cluster) return;
      connection.cluster = cluster.id;
      post({ type: "cluster", id: cluster.id });
    };
    const waiter = new LockWaiter(cluster, request, logger, end.signal, responded);
    release = () => waiter.abandon();
    const outcome = await waiter.wait();
    if ("lease" in outcome) {
      release = () => cluster.release(request.name, logger, () => complete(cluster, outcome.lease));
      await hold(cluster, outcome, request.ttlMs, new Trust(trust), post, end.signal);
    } else {
      post({ type: "busy", holder: outcome.holder?.owner.owner_id });
    }
  } catch (error) {
    const known = error instanceof HoldfastError ? error : undefined;
    // A new client is not bound to the cluster that an earlier client has found at these addresses.
    if (known?.code === "OtherCluster" && !connection.cluster) return serve(acquire);
    post({ type: "failed", code: known?.code, message: describe(error), definite: known?.definite ?? false });
  }
  await ended;
  await release?.();
  ends.delete(key);
  post({ type: "ended" });
}

/** Renews a lease until it is lost, or the block has ended. The caller's own timer notices an expiry. */
async function hold(
  cluster: LockCluster,
  grant: Grant,
  ttlMs: number,
  trust: Trust,
  post: Post,
  end: AbortSignal,
): Promise<void> {
  const { lease } = grant;
  const extend = (sentAt: number) => trust.extend(sentAt - bootClockStepMs, ttlMs);
  const pause = (ms: number) => sleep(ms, undefined, { signal: end }).catch(() => undefined);
  const lose = (reason: string) => {
    post({ type: "lost", reason });
    trust.revoke();
  };
  extend(grant.sentAt);
  post({ type: "granted", id: lease.process_id, fencingToken: lease.fencing_token });
  for (let dueAt = grant.sentAt + ttlMs / 3, failures = 0; trust.valid && !end.aborted;) {
    const now = bootClock();
    if (now < dueAt) {
      await pause(Math.min(dueAt - now, clockCheckMs));
      continue;
    }
    try {
      const sentAt = await cluster.renew(lease, ttlMs, end);
      // A loss is final, because the caller may have seen it.
      if (trust.leftMs > 0) extend(sentAt);
      if (failures > 0) post({ type: "renewal", error: undefined });
      failures = 0;
      dueAt = sentAt + ttlMs / 3;
    } catch (error) {
      const known = error instanceof HoldfastError ? error : undefined;
      if (known?.code === "LeaseExpired" || known?.code === "Fenced") {
        lose(known.message);
        return;
      }
      post({ type: "renewal", error: describe(error) });
      if (known && (await cluster.seemsReplaced())) {
        lose("another cluster has replaced the one that granted it");
        return;
      }
      await pause(Math.min(retryDelay(failures++, known?.retryAfterMs), renewalTimeoutMs(ttlMs)));
    }
  }
}
