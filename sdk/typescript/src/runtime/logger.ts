/** Receives the SDK's warnings. `console` is one. */
export interface Logger {
  warn(message: string, fields: Record<string, unknown>): void;
}

/** @internal */
export let jobLogMuted = false;

/** @internal The SDK's own warnings have whole errors in them, whose properties must not be stored. */
export function withoutJobLog(log: () => void): void {
  const before = jobLogMuted;
  jobLogMuted = true;
  try {
    log();
  } finally {
    jobLogMuted = before;
  }
}
