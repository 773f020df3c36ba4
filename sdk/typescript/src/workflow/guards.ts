// Rejects native timers and I/O in workflow code, with their lines. A correct workflow does not depend on these checks.
// The hooks and wrappers apply to the whole process once it runs a workflow, but act only during a turn.
import { createHook, executionAsyncResource } from "node:async_hooks";
import { ClientRequest } from "node:http";
import { Socket } from "node:net";
import { performance } from "node:perf_hooks";
import { captureStack, linesOf } from "../jobs/lines.js";
import { claimRejections, filterRejections } from "../jobs/rejections.js";
import { promiseHooks, runtime } from "../runtime/runtime.js";
import { isPending, trackTimers } from "../runtime/timers.js";
import { requestGuard } from "../transport/transport.js";
import { type Code, codes } from "../values/codes.js";
import { replaceClock } from "./clock.js";
import { combine } from "./groups.js";
import { guard, never, running } from "./loop.js";
import { noteAwaited, sources } from "./races.js";
import { outsideWorkflow, positions, type Workflow, workflowCode } from "./workflow.js";

const blockedMs = 2000;
const inAStep = "move it into a function, and call that with run.step";
const wasSent = `the write was sent all the same, so check its effect. Before you continue the job, ${inAStep}`;
const orExempt = "Only for logs and metrics, use quietInReplay(logger), or outsideWorkflow, which every replay runs";
const resources = new Map([
  ["FSREQPROMISE", "a file, or a module that is not loaded yet"],
  ["GETADDRINFOREQWRAP", "a network connection"],
  ["PROCESSWRAP", "a subprocess"],
  ["WORKER", "a thread"],
]);
/** On Node.js 26, these functions have the resource type of the callback API, which is allowed for loggers. */
const promisedFileFrame = /(read|write)File\w* \(node:internal\/fs\/promises/;
const httpFrame = /node:(internal\/http\/|_http_)/;
/** What loggers, exporters and the abort listeners of steps do for their callers cannot influence a workflow. */
const exemptFrames = [
  /node_modules[\\/](pino|sonic-boom|thread-stream|winston|@sentry[\\/].*transports|@opentelemetry[\\/].*exporter)/,
  /(Span|LogRecord)Processor|ExporterTransport|DerivedLogger|node:internal[\\/]console|AbortController\.abort/,
];

type Callable = (...args: unknown[]) => unknown;

/** The timers and promises of this round that are violations if they outlast it. */
const leftovers = new Map<object, () => void>();
/** Drivers and pools defer their work to a tick, whose own stack lacks the application's line. */
const origins = new WeakMap<object, Error[]>();
/** Marks the promises of workflow code. A WeakSet of them would slow down every garbage collection. */
const ownPromise = Symbol("holdfast.workflow");
let installed = false;

function stacks(): Error[] {
  const inherited = runtime === "Node.js" ? origins.get(executionAsyncResource()) : undefined;
  return [captureStack(), ...(inherited?.slice(-2) ?? [])];
}

/** Reports whether it has stopped the workflow. */
function forbid(workflow: Workflow, what: string, advice = inAStep, found = stacks(), code?: Code): boolean {
  const text = found.map(({ stack }) => String(stack)).join("\n");
  if (linesOf(found).length === 0) return false; // the runtime is completing what has been checked before
  if (exemptFrames.some((frame) => frame.test(text))) return false;
  workflow.reject(`workflow code cannot use ${what}`, `${advice}. ${orExempt}`, found, code);
  return true;
}

function forbidIfLeft(workflow: Workflow, object: object, isLeft: () => boolean, what: string, advice: string): void {
  const found = stacks();
  leftovers.set(object, () => isLeft() && forbid(workflow, what, advice, found));
}

/** Replaces a function for workflow code. Other callers get the original, with all its properties. */
function wrap(
  owner: object,
  name: string,
  act: (workflow: Workflow, call: Callable, args: unknown[], receiver: unknown) => unknown,
): void {
  const apply = (original: Callable, receiver: unknown, args: unknown[]) => {
    const workflow = workflowCode()?.workflow;
    const isExempt = !workflow || (receiver instanceof Socket && "fd" in receiver && receiver.fd); // as stdout has
    return isExempt ? Reflect.apply(original, receiver, args) : act(workflow, original.bind(receiver), args, receiver);
  };
  Reflect.set(owner, name, new Proxy(Reflect.get(owner, name) as Callable, { apply }));
}

function wrapFunctions(): void {
  for (const name of ["race", "any", "all"])
    wrap(Promise, name, (workflow, call, [members]) => combine(workflow, name, [...(members as [])], call as never));
  // A request that was sent would be repeated by every retry of the job.
  wrap(globalThis, "fetch", (workflow, call, args) =>
    forbid(workflow, "fetch") ? never() : outsideWorkflow(() => call(...args)),
  );
  // Some clients end their request only after the turn. It emits no error, since they would retry that.
  wrap(ClientRequest.prototype, "onSocket", (workflow, call, args, request) => {
    if (forbid(workflow, "an HTTP request")) Object.assign(request as ClientRequest, { emit: () => true }).destroy();
    return call(...args);
  });
  requestGuard.blocks = (what = "a call to the cluster", advice = `use run.spawn, or ${inAStep}`) => {
    const workflow = workflowCode()?.workflow;
    return workflow !== undefined && forbid(workflow, what, advice);
  };
  wrap(AbortSignal, "timeout", (workflow, call, args) => {
    forbid(workflow, "AbortSignal.timeout", "use run.timeout, or the timeoutMs of a step");
    return outsideWorkflow(() => call(...args));
  });
  // These proceed, because a pool would lose a connection on which a query was dropped.
  for (const name of ["connect", "write"]) {
    wrap(Socket.prototype, name, (workflow, call, args) => {
      const found = stacks();
      // A retry would send a query again. An HTTP request is destroyed when it gets its socket.
      if (name === "connect" && httpFrame.test(String(found[0]?.stack))) forbid(workflow, "an HTTP request");
      else forbid(workflow, "a database or network connection", wasSent, found, codes.invalidStep);
      return outsideWorkflow(() => call(...args));
    });
  }
}

function noteResource(_id: number, type: string, _trigger: number, resource: object): void {
  const workflow = type === "PROMISE" || type === "Microtask" ? undefined : workflowCode()?.workflow;
  if (!workflow) return;
  const isPromised = type === "FSREQCALLBACK" && promisedFileFrame.test(String(captureStack().stack));
  const what = resources.get(isPromised ? "FSREQPROMISE" : type);
  if (what) forbid(workflow, what);
  else if (type === "TickObject") origins.set(resource, stacks());
  else if (/^(Immediate|[A-Z\d]+)$/.test(type)) workflow.suspect = stacks();
}

function notePromise(promise: object & { [ownPromise]?: true }, parent: object | undefined): void {
  const workflow = workflowCode()?.workflow;
  if (!workflow) return;
  promise[ownPromise] = true;
  if (parent) noteAwaited(sources.get(parent));
  if (parent && !(ownPromise in parent))
    forbidIfLeft(workflow, promise, () => true, "a pending promise from elsewhere", "await it inside a step");
}

function watchRound(): () => void {
  const workflow = running as Workflow;
  const beganAt = performance.now();
  filterRejections();
  // The hooks would slow down every other await of the process, so they exist only during the round.
  const hooks = { init: notePromise, before: (promise: object) => leftovers.delete(promise) };
  const removeHooks = (runtime === "Node.js" ? promiseHooks?.createHook(hooks) : undefined) as Callable | undefined;
  const restoreClock = replaceClock();
  return () => {
    restoreClock();
    removeHooks?.();
    for (const check of leftovers.values()) check();
    if (leftovers.size > 0) leftovers.clear(); // clearing allocates a table
    if (performance.now() - beganAt < blockedMs) return;
    const problem = `the workflow has blocked its worker for over ${blockedMs / 1000} s, ${workflow.whereabouts}`;
    workflow.warnings.add(codes.workflowBlocked, `${problem}: move that work into a step`);
  };
}

export function installGuards(): void {
  if (installed) return;
  installed = true;
  Reflect.get(globalThis, "Response"); // Node.js may load it on first use, which would count as the workflow's I/O
  wrapFunctions();
  guard.watch = watchRound;
  const callbacks = { init: noteResource, trackPromises: false };
  if (runtime === "Node.js") createHook(callbacks).enable();
  trackTimers((timer) => {
    const workflow = workflowCode()?.workflow;
    // Caches and clients unref their background timers.
    const isLeft = () => isPending(timer) && timer.hasRef();
    const advice = "move it into a step, or use run.sleep or run.timeout";
    if (workflow) forbidIfLeft(workflow, timer, isLeft, "a native timer", advice);
  });
  // A branch that fails before it is awaited would end every worker that replays the job. Bun reports it late.
  claimRejections(() => {
    const position = positions.getStore();
    return ((running as Workflow | undefined) ?? (position?.step ? undefined : position?.workflow))?.unhandled;
  });
}
