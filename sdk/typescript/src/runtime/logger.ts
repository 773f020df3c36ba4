/** Receives the SDK's warnings. `console` is one. */
export interface Logger {
  warn(message: string, fields: Record<string, unknown>): void;
}
