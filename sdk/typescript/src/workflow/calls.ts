// The calls of a workflow, and how a write describes them.
import type { AsyncResource } from "node:async_hooks";
import type { Details } from "../jobs/details.js";
import { displayPath } from "../jobs/path.js";
import type { Needs } from "../jobs/permits.js";
import type { Step, StepOptions } from "../jobs/steps.js";
import type { Database } from "../sql/database.js";
import { hashOf } from "../values/leaves.js";
import type { Schema } from "../values/schema.js";
import type * as wire from "../values/wire.js";
import type { Block } from "./blocks.js";
import type { Item } from "./items.js";

const maxDescribed = 100;
const maxDescribedBytes = 16 << 10;
const maxShown = 5;

/** What a step runs. That of a question sends it. */
export interface Body {
  /** Only the function of a SQL step gets `tx`. */
  readonly fn: (step: Step, tx?: unknown) => unknown;
  readonly db?: Database<unknown>;
  /** With `undoesNothing`, the step does not wait for a hung function even in a cleanup. */
  readonly options: StepOptions & { undoesNothing?: boolean };
  readonly details?: Details;
  /** The async context and the stack of the call. */
  readonly context: AsyncResource;
  readonly site?: Error;
}

/** A branch that awaits one call, or several. */
export interface Waiter {
  /** Identifies the waiter in its workflow, and is above 0. */
  readonly number: number;
  remaining: number;
  /** The waiter began with several calls, and needs all of them. */
  readonly isGroup: boolean;
  /** A failure counts like any other outcome. */
  readonly settle: boolean;
  resolve(last: Call): void;
  reject(reason: unknown): void;
}

export interface Call {
  readonly type: wire.CallType;
  readonly path: string;
  readonly schema: Schema | undefined;
  readonly madeMs: number;
  readonly madeTurn: number;
  readonly block: Block;
  readonly item: Item | undefined;
  readonly waiters: Set<Waiter>;
  /** These run when the call gets its outcome, or is given up. */
  readonly disposers: (() => void)[];
  /** A timer fires no earlier than this. */
  dueMs?: number;
  /** The path of the timeout of a signal wait. */
  timeoutPath?: string;
  digest?: string;
  needs?: Needs;
  /** A step whose outcome is stored has none. */
  body?: Body;
  question?: { withinMs: number; nextPrompt: () => wire.Prompt | undefined };
  /** The call was open at a write, so the function of a step may have started. */
  recorded?: boolean;
  /** It has lost a race, or is a signal wait that an opaque loser has `perhaps` made. */
  lost?: "surely" | "perhaps";
  /** Only a child has these two. */
  detached?: boolean;
  awaited?: boolean;
  outcome?: wire.Call;
  givenUp?: { reason: unknown };
  /** When it got its outcome, or was given up. */
  turn?: number;
}

export interface Timeout {
  readonly ms: number;
  readonly startedMs: number;
  readonly block: Block;
  readonly item: Item | undefined;
  /** The timeout of a signal wait fires only while that is awaited, or it could beat a signal that came in time. */
  readonly wait?: Call;
  fire(): void;
}

/** Returns the `cleanup` of a step's record, from which the leader knows that work may have been undone. */
export function undoMark({ type, block, body }: Call): true | undefined {
  return (type === "step" && block.cleansUp && !body?.options.undoesNothing) || undefined;
}

/** Returns the `calls` of a write. They are a set, as a library may add an await at any time. */
export function describeCalls(descriptions: Iterable<string>): string[] {
  const calls = [...descriptions].sort();
  let room = maxDescribedBytes;
  for (const [count, call] of calls.entries()) {
    room -= Buffer.byteLength(call);
    if (room >= 0 && count < maxDescribed) continue;
    const rest = calls.slice(count);
    return [...calls.slice(0, count), `${rest.length} more with the hash ${hashOf(rest.join("\n"))}`];
  }
  return calls;
}

/** Returns the commands with which an operator repeats a call. */
export function repairCommands({ type, path }: Call): string {
  const name = displayPath(path);
  const quoted = /^[\w./-]+$/.test(name) ? name : `'${name.replaceAll("'", "'\\''")}'`;
  const command =
    type === "step"
      ? `\`job continue --rerun ${quoted}\``
      : `\`job continue --from ${quoted}\`, which also repeats later steps, with new idempotency keys`;
  return `\`job cancel --force\` and ${command}`;
}

export function onlyIn(calls: string[], others: string[]): string {
  const names = calls.filter((call) => !others.includes(call));
  return names.slice(0, maxShown).join(", ") || "no further call";
}
