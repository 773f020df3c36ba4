// Makes each model request of the AI SDK a step.
import { APICallError, type LanguageModel, type ModelMessage, wrapLanguageModel } from "ai";
import { needsOf } from "./admission.js";
import { type AgentCall, digestOf, reject } from "./ai-call.js";
import { pack, unpack } from "./ai-values.js";
import type { Amounts } from "./amounts.js";
import { defaultPauseMs, PauseKey, PermanentError, RetryableError } from "./errors.js";
import { errorTree } from "./failure.js";
import type { Step, StepOptions } from "./step.js";
import type { Stream } from "./stream.js";

type Model = ReturnType<typeof wrapLanguageModel>;
type Request = Parameters<Model["doGenerate"]>[0];
type Response = Awaited<ReturnType<Model["doGenerate"]>>;
type Block = Extract<Response["content"][number], { type: "text" | "reasoning" }>;
type Prompt = string | ModelMessage[] | undefined;

/** The result of a request's step. */
interface Recorded {
  response: unknown;
  /** The digest of the user's prompt. */
  prompt: string;
  /** The tools that the model has invented, which no replay will have either. */
  unknownTools: string[];
}

const bytesPerToken = 4;
const fileTokens = 1500;
const defaultOutputTokens = 1024;
const longestRetryAfterMs = 3_600_000;
/** The statuses that blame the request. Credentials, quotas and models can come back. */
const rejections = [400, 413, 422];

const durableModels = new WeakSet<Model>();

/** @internal `prompt` is that of the whole call, and tells its records from those of another. */
export function durableModel(call: AgentCall, model: LanguageModel, prompt: Prompt): Model {
  if (typeof model === "string") reject(`the model ID "${model}"`, "pass a provider's model, such as gateway(id)");
  // `prepareStep` may return the model that it was given.
  if (durableModels.has(model as Model)) return model as Model;
  const durable = wrapLanguageModel({
    model,
    middleware: {
      specificationVersion: "v4",
      wrapGenerate: ({ model, params }) => record(call, model, params, digestOf(latestUserContent(prompt))),
    },
  });
  if ((durable.specificationVersion as string) !== "v4") reject("this version of the package ai", "install version 7");
  durableModels.add(durable);
  return durable;
}

async function record(call: AgentCall, model: Model, request: Request, prompt: string): Promise<Response> {
  const { attempt, run } = call;
  const name = call.nextName("model.request");
  const options: StepOptions = { title: model.modelId, ...call.options.modelSteps };
  // An estimate costs a commit, so a request has one only if something can depend on it.
  if (needsOf(options) || attempt.job.budgeted) options.estimate = { ...estimateOf(request), ...options.estimate };

  const send = async (step: Step): Promise<Recorded> => {
    const response = await requestOnce(call, model, { ...request, abortSignal: step.signal }, options);
    // Compatible providers report it as an unknown reason.
    if (response.finishReason.unified === "error" || response.finishReason.raw === "error")
      throw new RetryableError("incomplete_response", "the model's response has ended in an error");
    const { inputTokens, outputTokens } = response.usage;
    // If the provider has sent no counts, the estimate stands.
    if (inputTokens.total || outputTokens.total) run.reportUsage(units(inputTokens.total, outputTokens.total));
    // The request repeats the conversation, and headers can hold cookies.
    const metadata = { ...response.response, headers: undefined, body: undefined };
    const stored = pack({ ...response, request: undefined, response: metadata });
    return { response: stored, prompt, unknownTools: unknownToolsIn(response, request) };
  };
  const recorded = await run.step(name, send, options);

  const response = unpack(recorded.response) as Response;
  if (recorded.prompt !== prompt) {
    const advice = "give an added call its own name, keep the old prompt for jobs in flight, and build one that varies";
    await call.diverge(`"${name}" has the recorded answer to another prompt: ${advice} in a step`);
  }
  for (const tool of unknownToolsIn(response, request)) {
    if (recorded.unknownTools.includes(tool)) continue;
    const advice = "if it was renamed, keep the old name for jobs in flight, or it runs again under a new key";
    await call.diverge(`the recorded response of "${name}" calls the tool "${tool}", which the agent lacks: ${advice}`);
  }
  call.toolCalls = response.content.filter((part) => part.type === "tool-call");
  return response;
}

async function requestOnce(call: AgentCall, model: Model, request: Request, options: StepOptions): Promise<Response> {
  const { run } = call;
  const { stream } = call.options;
  try {
    return await (stream === undefined ? model.doGenerate(request) : streamInto(run.stream(stream), model, request));
  } catch (cause) {
    const error = errorTree(cause).find((each) => APICallError.isInstance(each));
    if (error?.statusCode === undefined) throw cause;
    const { name, message, statusCode } = error;
    // The provider has not processed the request.
    if (statusCode >= 400 && statusCode < 500)
      run.reportUsage(Object.fromEntries(Object.keys(options.estimate ?? {}).map((unit) => [unit, 0])));
    if (rejections.includes(statusCode)) throw new PermanentError(name, message, { cause });
    const afterMs = retryAfterMs(new Headers(error.responseHeaders));
    const key = options.limitKeys?.[0];
    if (statusCode === 429 && key) throw new PauseKey(key, afterMs ?? defaultPauseMs, message, { cause });
    throw new RetryableError(name, message, { cause, afterMs });
  }
}

/** The header has seconds or a date, and OpenAI adds one with milliseconds. */
function retryAfterMs(headers: Headers): number | undefined {
  const after = headers.get("retry-after") ?? "";
  const delays = [Number(headers.get("retry-after-ms")), Number(after) * 1000, Date.parse(after) - Date.now()];
  const ms = delays.find((delay) => delay > 0);
  return ms && Math.min(ms, longestRetryAfterMs);
}

/** Writes the text as it arrives, and returns what `doGenerate` would have, so that both have the same record. */
async function streamInto(out: Stream, model: Model, request: Request): Promise<Response> {
  const collected: Pick<Response, "content" | "warnings" | "response"> = { content: [], warnings: [] };
  const blocks = new Map<string, Block>();
  let finish: Pick<Response, "finishReason" | "usage" | "providerMetadata"> | undefined;
  const { stream } = await model.doStream(request);
  for await (const part of stream) {
    switch (part.type) {
      case "text-start":
      case "text-delta":
      case "text-end":
      case "reasoning-start":
      case "reasoning-delta":
      case "reasoning-end": {
        const type = part.type.startsWith("text") ? "text" : "reasoning";
        const key = `${type} ${part.id}`;
        const block: Block = blocks.get(key) ?? { type, text: "" };
        if (!blocks.has(key)) collected.content.push(block);
        blocks.set(key, block);
        block.providerMetadata = part.providerMetadata ?? block.providerMetadata;
        if ("delta" in part) block.text += part.delta;
        if ("citations" in part && block.type === "text") block.citations = part.citations;
        if (part.type === "text-delta") await out.write(part.delta);
        if (part.type.endsWith("end")) blocks.delete(key);
        break;
      }
      case "stream-start":
        collected.warnings = part.warnings;
        break;
      case "response-metadata":
        collected.response = { id: part.id, modelId: part.modelId, timestamp: part.timestamp };
        break;
      case "finish":
        finish = { finishReason: part.finishReason, usage: part.usage, providerMetadata: part.providerMetadata };
        break;
      case "error":
        throw part.error;
      case "tool-input-start":
      case "tool-input-delta":
      case "tool-input-end":
      case "ping":
      case "raw":
        break;
      default:
        collected.content.push(part);
    }
  }
  if (!finish) throw new RetryableError("incomplete_response", "the model's stream has ended early");
  return { ...collected, ...finish };
}

function unknownToolsIn({ content }: Response, { tools = [] }: Request): string[] {
  const called = content.flatMap((part) => (part.type === "tool-call" && !part.providerExecuted ? part.toolName : []));
  return called.filter((name) => !tools.some((tool) => tool.name === name));
}

function latestUserContent(prompt: Prompt): string {
  const content = typeof prompt === "string" ? prompt : prompt?.findLast(({ role }) => role === "user")?.content;
  if (typeof content !== "object") return content ?? "";
  return content
    .map((part) => (part.type === "text" ? part.text : JSON.stringify(pack("data" in part ? part.data : part))))
    .join("");
}

function units(input = 0, output = 0): Amounts {
  return { tokens: input + output, input_tokens: input, output_tokens: output };
}

function estimateOf({ prompt, tools, responseFormat, maxOutputTokens = defaultOutputTokens }: Request): Amounts {
  return units(Math.ceil(sizeOf([prompt, tools, responseFormat]) / bytesPerToken), maxOutputTokens);
}

/** Returns about how many bytes of text a value is worth. */
function sizeOf(value: unknown): number {
  if (typeof value !== "object" || value === null) return typeof value === "string" ? Buffer.byteLength(value) : 1;
  if ("mediaType" in value && "data" in value) return fileTokens * bytesPerToken;
  const parts: unknown[] = Array.isArray(value) ? value : Object.entries(value).filter(([, v]) => v !== undefined);
  return parts.reduce((sum: number, part) => sum + sizeOf(part), 0);
}
