export type { Amounts } from "./amounts.js";
export { Holdfast } from "./app.js";
export type { HoldfastOptions, MessageOptions } from "./client.js";
export type { ConnectionOptions, Logger } from "./connection.js";
export type { Database, Query, Queryable } from "./database.js";
export type { DefinitionOptions, JobDefinition } from "./definition.js";
export {
  HoldfastError,
  JobFailedError,
  PauseKey,
  PermanentError,
  RetryableError,
  Snooze,
  StepError,
} from "./errors.js";
export type { Ending } from "./failure.js";
export type { Future } from "./future.js";
export type { Hooks } from "./hooks.js";
export type { Job } from "./job.js";
export type { Stored } from "./json.js";
export type { LimitOptions, LimitStatus, Pause, Rate } from "./limits.js";
export type { JobFilter, QueueStatus } from "./listing.js";
export { jobLog } from "./log.js";
export type { Observer, SubmitObserver } from "./observation.js";
export type {
  Backoff,
  CallOptions,
  JobOptions,
  ScheduleOptions,
  SignalOrSubmitOptions,
  SpawnOptions,
  SubmitOptions,
} from "./options.js";
export type { Outbox } from "./outbox.js";
export type { AskOptions } from "./prompt.js";
export type { Question } from "./question.js";
export { quietInReplay } from "./quiet.js";
export type { Run } from "./run.js";
export type { ScheduleStatus } from "./schedules.js";
export type { Schema } from "./schema.js";
export type { Step, StepOptions } from "./step.js";
export type { Stream } from "./stream.js";
export { type StreamChunk, Transcript } from "./transcript.js";
export type { WorkerOptions } from "./worker.js";
