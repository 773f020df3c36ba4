export type { HoldfastOptions, MessageOptions } from "./client/client.js";
export type { Hooks } from "./client/hooks.js";
export type { LimitOptions, LimitStatus, Pause, Rate } from "./client/limits.js";
export type { JobFilter, QueueStatus } from "./client/listing.js";
export type { Lock, LockOptions } from "./client/lock.js";
export type { LockFilter, LockStatus } from "./client/lock-status.js";
export type { ScheduleStatus } from "./client/schedules.js";
export type { DefinitionOptions, JobDefinition } from "./jobs/definition.js";
export type { FailedJob } from "./jobs/failure-handler.js";
export type { Observer, SubmitObserver } from "./jobs/observation.js";
export type {
  Backoff,
  CallOptions,
  FailureHandler,
  JobOptions,
  ScheduleOptions,
  SignalOrSubmitOptions,
  SpawnOptions,
  SubmitOptions,
} from "./jobs/options.js";
export type { AskOptions } from "./jobs/prompt.js";
export type { Question } from "./jobs/question.js";
export type { Future, Run, WorkflowRun } from "./jobs/run.js";
export type { Step, StepOptions } from "./jobs/steps.js";
export type { Stream } from "./jobs/streams.js";
export type { Logger } from "./runtime/logger.js";
export type { Database, Query, Queryable } from "./sql/database.js";
export type { Outbox } from "./sql/outbox.js";
export { type StreamChunk, Transcript } from "./transcript.js";
export type { ConnectionOptions } from "./transport/connection.js";
export type { Amounts } from "./values/amounts.js";
export { codes } from "./values/codes.js";
export {
  HoldfastError,
  JobFailedError,
  LockBusyError,
  LockLostError,
  PauseKey,
  PermanentError,
  RetryableError,
  Snooze,
  StepError,
} from "./values/errors.js";
export type { Ending } from "./values/failure.js";
export type { Job } from "./values/job.js";
export type { Stored } from "./values/json.js";
export type { Schema } from "./values/schema.js";
export { Holdfast } from "./worker/app.js";
export { jobLog } from "./worker/log.js";
export { quietInReplay } from "./worker/quiet.js";
export type { WorkerOptions } from "./worker/worker.js";
export { outsideWorkflow } from "./workflow/workflow.js";
