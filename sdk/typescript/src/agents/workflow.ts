// What the AI SDK needs only in a workflow: streamText, recorded downloads, and IDs that a replay repeats.
import * as ai from "ai";
import { idempotencyKey } from "../jobs/path.js";
import type { Step } from "../jobs/steps.js";
import { handled } from "../runtime/aborts.js";
import type { Workflow } from "../workflow/workflow.js";
import { type AgentCall, makeRejectionFinal } from "./call.js";
import { pack, unpack } from "./values.js";

type Settings = Parameters<typeof ai.streamText<ai.ToolSet>>[0];
type Download = NonNullable<Settings["experimental_download"]>;

/** @internal */
export function workflowSettings(call: AgentCall, { job, position }: Workflow, custom?: Download): object {
  // The AI SDK asks for the files of the whole conversation before each request.
  const files = new Map<string, Promise<unknown>>();
  const download = async (request: Parameters<Download>[0][number]) => {
    if (request.isUrlSupportedByModel && !custom) return null;
    const fetchFile = async ({ signal }: Step) => {
      const abortable = { ...request, abortSignal: signal };
      return pack(custom ? (await custom([abortable]))[0] : await ai.createDownload()(abortable));
    };
    const key = JSON.stringify([request.url, request.isUrlSupportedByModel]);
    const { attempts, timeoutMs } = call.options.modelSteps ?? {};
    if (!files.has(key)) files.set(key, call.run.step(call.nextName("download"), fetchFile, { attempts, timeoutMs }));
    return unpack(await files.get(key));
  };
  let count = 0;
  const generateId = () => idempotencyKey(job.key_id || job.lease.job_id, job.epoch, `${position.scope} ${++count}`);
  const downloadAll = (requests: Parameters<Download>[0]) => Promise.all(requests.map(download));
  return { experimental_download: downloadAll, _internal: { generateId } };
}

/** @internal After an abort, these callbacks would get it as the error of a tool, and might save that for the model. */
export function muteAfterAbort<T extends object>(call: AgentCall, settings: T): T {
  if (!call.workflow) return settings;
  const muted = { ...settings };
  for (const name of ["onStepEnd", "onStepFinish", "onEnd", "onFinish"]) {
    const callback = Reflect.get(settings, name) as ((event: unknown) => unknown) | undefined;
    if (callback) Reflect.set(muted, name, (event: unknown) => (call.signal.aborted ? undefined : callback(event)));
  }
  return muted;
}

/** @internal The loop runs to its end whether or not anything reads its streams. */
export function streamInWorkflow(call: AgentCall, signal: AbortSignal | undefined, prepare: () => object): unknown {
  // The AI SDK would end its streams quietly, and a part of the answer would pass for all of it.
  const transform = (part: ai.TextStreamPart<ai.ToolSet>, stream: TransformStreamDefaultController) => {
    if (part.type === "error") {
      makeRejectionFinal(part.error);
      call.stop(part.error);
    }
    call.signal.throwIfAborted();
    stream.enqueue(part);
  };
  const experimental_transform = () => new TransformStream({ transform });
  let result: ReturnType<typeof ai.streamText<ai.ToolSet>> | undefined;
  const loop = async () => {
    try {
      const settings = prepare() as Settings;
      // Its steps would be rejected after the abort, and the AI SDK would hide that error.
      const onAbort: Settings["onAbort"] = (event) => call.run.cleanup(() => settings.onAbort?.(event));
      result = ai.streamText({ ...settings, onAbort, experimental_transform });
      await result.consumeStream();
    } catch (error) {
      call.stop(error);
    }
  };
  // The loop begins at once, unless one of these signals is aborted.
  void handled(call.guard(signal, loop));
  for (const each of [call.run.signal, signal, call.signal]) each?.throwIfAborted();
  return result;
}
