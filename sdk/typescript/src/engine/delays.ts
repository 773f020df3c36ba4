// Every delay and timeout of the replay engine. Spec 9.3, 9.12 and 9.14.

export interface Delays {
  /** How much longer than the first run a replay waits for a missing event or a late call. */
  readonly timeoutMs: number;
  /** How long the outcomes of early calls are withheld. */
  readonly earlyMs: number;
  /** How long an outcome without a position waits for earlier ones, and a failure for earlier failures. */
  readonly successPatienceMs: number;
  readonly failurePatienceMs: number;
  /** How long a handler must have been idle before its job is suspended. */
  readonly lingerMs: number;
  /** How long a suspension stays provisional. */
  readonly confirmMs: number;
  /** How long after its unwinding a handler may still be reacting to that. */
  readonly reactionMs: number;
  /** The most that is added at random before a recorded outcome is delivered. */
  readonly jitterMs: number;
  /** How long a function has to return after its signal was aborted, before it counts as hung. */
  readonly graceMs: number;
  /** How long a SQL step tries to read its outcome from a database that fails, before the attempt does. */
  readonly databaseMs: number;
}

export function delaysOf(env: NodeJS.ProcessEnv): Delays {
  const timeoutMs = Number(env.HOLDFAST_REPLAY_TIMEOUT_MS || 5000);
  if (!Number.isInteger(timeoutMs) || timeoutMs < 0) {
    throw new RangeError(`HOLDFAST_REPLAY_TIMEOUT_MS must be a number of milliseconds, got ${timeoutMs}`);
  }
  const scale = env.HOLDFAST_TEST_NO_DELAYS === "1" ? 0 : 1;
  return {
    timeoutMs: timeoutMs * scale,
    earlyMs: 500 * scale,
    successPatienceMs: 50 * scale,
    failurePatienceMs: 1000 * scale,
    lingerMs: 25 * scale,
    confirmMs: 20_000 * scale,
    reactionMs: 1000 * scale,
    jitterMs: env.HOLDFAST_BREAK ? 20 : 0,
    graceMs: Number(env.HOLDFAST_TEST_GRACE_MS || 10_000),
    databaseMs: Number(env.HOLDFAST_TEST_DATABASE_MS || 45_000),
  };
}
