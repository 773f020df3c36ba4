import assert from "node:assert/strict";
import { EventEmitter, on, once } from "node:events";
import { test } from "node:test";
import { setTimeout } from "node:timers/promises";
import { Holdfast, type Lock, LockLostError, PermanentError } from "holdfast-sdk";
import { work } from "./support.js";

const app = new Holdfast();
const writing = new Set<string>();

async function write(jobId: string, token: number): Promise<number> {
  if (writing.size > 0) throw new PermanentError("overlap");
  writing.add(jobId);
  await setTimeout(100); // the other job would start meanwhile
  writing.delete(jobId);
  return token;
}

const rebuild = app.job<string, number>("rebuild", { version: 1 }, (run) => {
  return run.step("write", () => write(run.id, run.fencingToken));
});

work(app);

test("serial key and fence", async () => {
  const index = "products";
  const jobs = [];
  for (let i = 0; i < 2; i++) {
    const job = await rebuild.submit(index, { serialKey: `index/${index}` });
    jobs.push(job);
  }
  for (const { id } of jobs) assert.ok((await rebuild.result(id)) > 0);
});

test("lock", async () => {
  const tokens: number[] = [];
  const backUp = async (token: number, signal: AbortSignal) => {
    tokens.push(await write("nightly", token));
    signal.throwIfAborted();
  };
  const backUpAlone = async () => {
    // region lock
    await app.withLock("locks/nightly", (lock) => backUp(lock.fencingToken, lock.signal));
    // endregion
  };
  await Promise.all([backUpAlone(), backUpAlone(), backUpAlone()]);
  const ascending = [...new Set(tokens)].sort((a, b) => a - b);
  assert.equal(ascending.length, 3);
  assert.deepEqual(tokens, ascending);
});

async function campaign(myAddress: string, lead: (lock: Lock) => Promise<void>, signal: AbortSignal): Promise<never> {
  // region election
  const options = { ttlMs: 15_000, owner: myAddress, signal }; // abort the signal to resign
  for (;;) {
    try {
      await app.withLock("locks/leader", options, lead); // must return when lock.signal is aborted
    } catch (error) {
      if (!(error instanceof LockLostError)) throw error;
    }
  }
  // endregion
}

async function followLeader(setLeader: (address?: string) => void, signal: AbortSignal): Promise<void> {
  // region observer
  for await (const changed of app.observeLocks({ name: "locks/leader", signal })) {
    for (const lock of changed) {
      setLeader(lock.holder); // an address, or undefined while there is no leader
    }
  }
  // endregion
}

test("leader election", async () => {
  const events = new EventEmitter();
  const observed = on(events, "leader");
  const nextHolder = async () => ((await observed.next()).value as [string | undefined])[0];
  const nextLeader = async (): Promise<string> => (await nextHolder()) ?? nextLeader();
  const lead = async ({ signal }: Lock) => {
    const deposed = once(events, "deposed", { signal });
    events.emit("leading");
    await deposed;
    throw new LockLostError("locks/leader");
  };
  const start = (task: (signal: AbortSignal) => Promise<void>) => {
    const controller = new AbortController();
    const stopped = assert.rejects(task(controller.signal), { name: "AbortError" });
    return () => {
      controller.abort();
      return stopped;
    };
  };

  const leading = once(events, "leading");
  const stopObserver = start((signal) => followLeader((address) => events.emit("leader", address), signal));
  const stopFirst = start((signal) => campaign("10.0.0.1:8080", lead, signal));
  assert.equal(await nextLeader(), "10.0.0.1:8080");

  // A leader that has lost the lock campaigns again.
  await leading;
  events.emit("deposed");
  assert.equal(await nextLeader(), "10.0.0.1:8080");

  const stopSecond = start((signal) => campaign("10.0.0.2:8080", lead, signal));
  await stopFirst();
  assert.equal(await nextLeader(), "10.0.0.2:8080");
  await stopSecond();
  assert.equal(await nextHolder(), undefined);
  await stopObserver();
});
