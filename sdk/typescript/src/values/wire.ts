// The JSON forms of the messages that the SDK reads. transport/pb/holdfast/v1/jobs*.proto documents them.
import type { Liveness } from "../runtime/liveness.js";
import type { StreamChunk } from "../transcript.js";
import type { Amounts } from "./amounts.js";
import type { Encoded } from "./json.js";

export interface ErrorDetail {
  code: string;
  message: string;
  definite: boolean;
  retry_after_ms?: number;
  field?: string;
  merged_into?: string;
}

export interface JobError {
  code: string;
  message: string;
}

export interface LargeValue {
  size: number;
  sha256: string;
  receipt: string;
}

export interface StoredValue {
  location: { job_id: string; entry: string; generation: number };
  size: number;
  sha256: string;
}

export interface Job {
  id: string;
  kind: string;
  state: "running" | "completed" | "failed" | "cancelled" | "abandoned";
  result?: unknown;
  error?: JobError;
  labels: Record<string, string>;
  submitted_at_ms: number;
  started_at_ms: number;
  finished_at_ms: number;
  attempts: number;
  failures: number;
  duplicate: boolean;
  input?: unknown;
  progress?: unknown;
  questions: { name: string; number: number; deadline_ms: number }[];
  view?: {
    phase: "queued" | "running" | "waiting" | "backing_off" | "finished";
    holder: string;
    waits: { type: string; name: string; count: number; until_ms: number }[];
  };
  large_input?: StoredValue;
  large_result?: StoredValue;
  usage?: { own?: Amounts; tree?: Amounts };
  budgets?: Budget[];
  successor?: string;
  on_failure?: string;
  failure_handler?: { process_id?: string };
  failure_of?: { process_id: string };
}

/** What a shared request returns for one of its jobs. */
export interface JobOutcome {
  index?: number;
  job?: Job;
  error?: ErrorDetail;
  result_omitted?: boolean;
}

export interface JobOutcomes {
  outcomes: JobOutcome[];
}

export interface Budget {
  process_id: string;
  total: Amounts;
  spent: Amounts;
  reserved: Amounts;
  wait?: boolean;
  exhausted?: boolean;
}

export interface Lease {
  job_id: string;
  fencing_token: number;
  inherited: number;
}

export interface FenceStatus {
  current?: boolean;
  live?: boolean;
  restored_from_ms?: number;
  timed_out?: boolean;
}

export type CallType = "step" | "timer" | "signal" | "question" | "child" | "version" | "select";

export interface Call {
  path: string;
  type?: CallType | "other" | "cancellation" | "continue";
  sequence: number;
  done: boolean;
  value?: unknown;
  error?: JobError;
  retries?: number;
  child_id?: string;
  child_kind?: string;
  number?: number;
  send_path?: string;
  numbers_keys?: boolean;
  fingerprint?: number;
  /** What a question was asked about. */
  payload?: unknown;
  winner?: string;
  large_value?: StoredValue;
  /** When the outcome of a wait was ready. */
  ready_ms?: number;
  /** Orders the signals and answers of one millisecond. */
  ready_sequence?: number;
  digest?: string;
  turns?: Turns;
  /** The SDK's own mark for an interruption. A child can fail with the same code. */
  interrupted?: boolean;
  /** The SDK's own copy of a large result that it has just recorded, until the handler gets it. */
  recorded?: Encoded;
}

export interface Turns {
  write: number;
  inputs: string[];
  calls: string[];
  started_ms?: number;
  runtime?: string;
  at_ms?: number;
  /** The SDK adds that of the entry. */
  sequence?: number;
}

/** It declares only the fields that the SDK reads again. */
export interface JobRecord {
  [field: string]: unknown;
  path?: string;
  result?: Encoded;
  failure?: { failure: Failure; retries: number };
  spawn?: { job: { large_input?: unknown } };
}

export interface WorkflowEnd {
  canceled?: boolean;
  discard: number[];
  obstacle?: string;
}

export interface Prompt {
  title?: string;
  payload?: Encoded;
  schema?: Encoded;
  validated?: true;
  approvers?: string[];
}

export interface OpenQuestion {
  process_id: string;
  kind: string;
  labels: Record<string, string>;
  name: string;
  number: number;
  asked_at_ms: number;
  deadline_ms: number;
  title: string;
  payload?: unknown;
  schema?: Record<string, unknown>;
  validated: boolean;
  approvers?: string[];
}

export interface TraceFlags {
  overlapped?: boolean;
  foreign?: boolean;
  deadline?: boolean;
}

export interface TraceEvent extends TraceFlags {
  type: "called" | "received" | "gave_up" | "waived" | "canceled" | "retried";
  step: string;
  path: string;
  at_ms: number;
}

export interface LateCall {
  path: string;
  at_ms: number;
}

export interface JournalPage {
  journal: Call[];
  trace?: TraceEvent[];
  journal_after?: number;
  journal_id?: string;
  journal_end?: number;
}

export interface Attempt extends JournalPage {
  lease: Lease;
  kind: string;
  input: unknown;
  large_input?: StoredValue;
  attempt: number;
  labels: Record<string, string>;
  epoch: number;
  confirm_start: boolean;
  cancel_reason?: string;
  time_skipping?: boolean;
  handler_version?: number;
  strict?: boolean;
  key_id?: string;
  cluster_id?: string;
  fingerprint?: number;
  late_call?: LateCall;
  timeout_ms?: number;
  cleanup_ms?: number;
  single_attempt?: boolean;
  /** Only `holdfast job check` sends it. */
  stop_at_last_call?: boolean;
  budgeted?: boolean;
  time_left_ms?: number;
  failure_of?: Job["failure_of"];
  workflow?: { now_ms: number; started_ms: number; continued: boolean; undo_only?: boolean };
  /** The worker adds this: the key of the attempt whose workflow is in memory. `journal` then has only what is new. */
  resumes?: number;
  /** The worker adds this: with this attempt, it has replayed enough calls of the job for a warning. */
  warns_of_replays?: boolean;
  /** The worker adds this for a workflow in a deploy check. */
  checking?: boolean;
  /** The worker adds this: when that time is up, on the boot clock. */
  may_time_out_at?: number;
}

export interface Offer {
  path: string;
  member: string;
  offer_id: string;
  value: unknown;
  valueless?: boolean;
}

export interface Status {
  retry?: ErrorDetail;
  state: "running" | "suspended" | "ended" | "lost";
  error?: JobError;
  cancel_reason?: string;
  recorded: Call[];
  resolved: Call[];
  offers: Offer[];
  recheck_ms: number;
  upload_expired?: boolean;
  trace_stored?: boolean;
  granted?: string[];
  stale?: string[];
  turns?: Turns;
  now_ms?: number;
  timer_due?: boolean;
  wait_token?: string;
}

export interface Failure {
  code: string;
  message: string;
  final?: boolean;
  retry_after_ms?: number;
  snooze?: boolean;
  causes?: string[];
  traceback?: string;
}

export interface Wait {
  path: string;
  members?: string[];
  offer_id?: string;
  rejection?: string;
  group?: number;
  settle?: boolean;
  permit?: Permit;
  prompt?: Prompt;
}

export type RetainedWait = Wait & { id: number };

export interface WaitChanges {
  token: string;
  added: RetainedWait[];
  removed: number[];
  rejected?: Wait[];
}

export interface Permit {
  run: number;
  limit_keys?: string[];
  estimate?: Amounts;
  once?: true;
  cleanup?: true;
  after?: string;
}

export interface Settlement {
  run: number;
  usage?: Amounts;
  once?: true;
  pause_key?: string;
  pause_ms?: number;
}

export interface StreamText {
  stream: string;
  source: string;
  first: boolean;
  text: string;
}

export interface StreamRejections {
  rejected: { index: number; code: string; message: string }[];
}

export interface StreamPage {
  chunks: StreamChunk[];
  cursor: string;
  state: Job["state"];
}

/** With `continues`, the result is the input of the next generation. */
export type Outcome =
  | { result: Encoded; unreached: string[]; continues?: true }
  | { failure: Failure; workflow?: WorkflowEnd }
  | { release: true };

/** The header Holdfast-Answer. */
export interface AnswerInfo {
  cluster_id: string;
  revision: number | bigint;
  word: number | bigint;
  term?: number;
  leader_id?: string;
  last_contact_ms?: number;
}

/** A lease of the Registry service. A renewal needs it as it was returned, with the fields that are omitted here. */
export interface ProcessLease {
  process_id: string;
  owner: { owner_id: string; incarnation_id: string; liveness?: Liveness };
  lease_token: string;
  fencing_token: number;
}

export interface ClaimOutcome {
  Acquired?: ProcessLease;
}

export interface LockOutcome {
  acquired?: ProcessLease;
  holder?: ProcessLease;
  place: number;
  retry_after_ms: number;
}

export interface LockStatus {
  name: string;
  kind: string;
  temporary: boolean;
  holder: string;
  fencing_token: number;
  claimed_at_ms: number;
  expires_at_ms: number;
  waiter_count: number;
  waiters: { owner_id: string; since_ms: number }[];
}

export interface LockChanges {
  locks: LockStatus[];
  cursor: string;
  relist: boolean;
}
