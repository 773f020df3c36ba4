// Chooses what the simulated node offers. Mirrors `ReadyFirst` in internal/core/jobs. Spec 17.4.
import assert from "node:assert/strict";
import type * as wire from "../../src/values/wire.js";
import { Entry, type Journal } from "./journal.js";

/** A wait or group. Its time may be in the future, and a timeout has no outcomes. */
interface Candidate {
  readyMs: number;
  outcomes: Entry[];
  isChild: boolean;
}

export function readyFirst(journal: Journal, waits: wire.Wait[], untilMs: number, nowMs: number): Candidate {
  const groups = new Map<number | string, wire.Wait[]>();
  for (const wait of waits) {
    if (wait.group) groups.set(wait.group, [...(groups.get(wait.group) ?? []), wait]);
    else groups.set(wait.path, [wait]);
  }
  const timeout = { readyMs: untilMs, outcomes: [], isChild: false };
  const candidates = [...Array.from(groups.values(), (members) => checkGroup(journal, members, nowMs)), timeout];
  const [first = timeout] = candidates.sort((a, b) => a.readyMs - b.readyMs);
  const children = candidates.findIndex(({ isChild, readyMs }) => !isChild || readyMs > nowMs);
  return { ...first, outcomes: candidates.slice(0, Math.max(1, children)).flatMap(({ outcomes }) => outcomes) };
}

/** A single wait is a group of one. */
function checkGroup(journal: Journal, members: wire.Wait[], nowMs: number): Candidate {
  const unread = [...journal.unread.values()];
  const starts = members.map(({ path }) => latestStart(journal, path));
  const others = starts.filter(({ kind }) => kind !== "listen");
  const times = others.map(({ readyMs }) => readyMs);
  const signals: Entry[] = [];
  for (const { path } of starts.filter(({ kind }) => kind === "listen")) {
    const signal = unread.shift();
    times.push(signal?.readyMs ?? Infinity);
    if (signal) signals.push(new Entry("received", path, signal.fields));
  }
  const ready = others.filter(({ readyMs }) => readyMs <= nowMs).flatMap(({ ending }) => ending ?? []);
  const failures = others.filter(({ ending }) => ending?.failed).map(({ readyMs }) => readyMs);
  const isChild = !members[0]?.group && starts[0]?.kind === "spawn";
  if (failures.length > 0 && !members[0]?.settle) return { readyMs: Math.min(...failures), outcomes: ready, isChild };
  return { readyMs: Math.max(...times), outcomes: [...ready, ...signals], isChild };
}

/** The wait for an answer starts when its question has been sent. */
function latestStart(journal: Journal, path: string): Entry {
  const start = journal.startOf(path);
  if (!start.fields.send_path) return start;
  return journal.outcomes.get(start.fields.send_path) ?? assert.fail(`${path} has a wait before it is sent`);
}

export function offerOf({ kind, path, fields }: Entry): wire.Offer {
  const valueless = kind !== "received" && kind !== "answered";
  return { path, member: "", offer_id: path, value: valueless ? null : fields.value, valueless };
}
