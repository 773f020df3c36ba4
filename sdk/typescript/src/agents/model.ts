// Makes each model request of the AI SDK a step.
import { type LanguageModel, type ModelMessage, simulateStreamingMiddleware, wrapLanguageModel } from "ai";
import { needsOf } from "../jobs/permits.js";
import type { Step, StepOptions } from "../jobs/steps.js";
import type { Amounts } from "../values/amounts.js";
import { codes } from "../values/codes.js";
import { RetryableError } from "../values/errors.js";
import { type AgentCall, digestOf, reject } from "./call.js";
import { failureFor, providerErrorIn, reportedError } from "./errors.js";
import { pack, unpack } from "./values.js";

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

const endedEarly = "the model's stream has ended without a finish reason";
/**
 * Besides "error", these are the finish reasons of vLLM, DeepSeek and Z.AI for a failed generation.
 * With "repetition", vLLM has stopped a model that was stuck in a loop.
 */
const brokenOff = ["error", "abort", "aborted", "insufficient_system_resource", "network_error", "repetition"];
/** Compatible servers pass these on from their models, and the AI SDK reports them as "other". */
const ordinary = ["stop", "eos", "eos_token", "stop_sequence", "end_turn", "tool_use", "compaction"];
const bytesPerToken = 4;
const fileTokens = 1500;
const defaultOutputTokens = 1024;

const recordedStream = simulateStreamingMiddleware();
const durableModels = new WeakSet<Model>();

/** @internal `prompt` is that of the whole call, and tells its records from those of another. */
export function durableModel(call: AgentCall, model: LanguageModel, prompt: Prompt): Model {
  if (typeof model === "string") reject(`the model ID "${model}"`, "pass a provider's model, such as gateway(id)");
  // `prepareStep` may return the model that it was given.
  if (durableModels.has(model as Model)) return model as Model;
  const recording = wrapLanguageModel({
    model,
    middleware: {
      specificationVersion: "v4",
      wrapGenerate: ({ model, params }) => record(call, model, params, digestOf(latestUserContent(prompt))),
    },
  });
  const durable = call.workflow ? wrapLanguageModel({ model: recording, middleware: recordedStream }) : recording;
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
    checkFinishReason(call, response.finishReason);
    checkEnd(call, response.finishReason);
    const { inputTokens, outputTokens } = response.usage;
    // If the provider has sent no counts, the estimate stands.
    if (inputTokens.total || outputTokens.total) run.reportUsage(units(inputTokens.total, outputTokens.total));
    // The request repeats the conversation, and headers can hold cookies.
    const metadata = { ...response.response, headers: undefined, body: undefined };
    if (call.workflow) metadata.timestamp ??= new Date(); // or the AI SDK would read the clock in each replay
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
  call.turn?.addResponse(response.content);
  return response;
}

async function requestOnce(call: AgentCall, model: Model, request: Request, options: StepOptions): Promise<Response> {
  const { run } = call;
  try {
    return await (call.streams ? streamInto(call, model, request) : model.doGenerate(request));
  } catch (thrown) {
    const isEarly = thrown instanceof ErrorBeforeOutput;
    const cause = isEarly ? thrown.cause : thrown;
    const error = providerErrorIn(cause) ?? (isEarly ? reportedError(cause) : undefined);
    if (!error) throw cause;
    // The provider has not processed the request.
    if (error.status >= 400 && error.status < 500)
      run.reportUsage(Object.fromEntries(Object.keys(options.estimate ?? {}).map((unit) => [unit, 0])));
    throw failureFor(error, options.limitKeys?.[0], cause);
  }
}

/** Its cause is the error of a stream that has had no output, which counts like an HTTP status. */
class ErrorBeforeOutput extends Error {}

/** Writes the text as it arrives, and returns what `doGenerate` would have, so that both have the same record. */
async function streamInto({ options, run, turn }: AgentCall, model: Model, request: Request): Promise<Response> {
  const out = options.stream === undefined ? undefined : run.stream(options.stream);
  const collected: Pick<Response, "content" | "warnings" | "response"> = { content: [], warnings: [] };
  const blocks = new Map<string, Block>();
  let finish: Pick<Response, "finishReason" | "usage" | "providerMetadata"> | undefined;
  let hasOutput = false;
  if (turn) await turn.beginRequest();
  const { stream } = await model.doStream(request);
  for await (const part of stream) {
    hasOutput ||= part.type.endsWith("-delta") ? "delta" in part && part.delta !== "" : part.type.startsWith("tool-");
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
        if (part.type === "text-delta") await out?.write(part.delta);
        if (turn && "delta" in part && part.delta) await turn.write({ type, text: part.delta });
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
        throw hasOutput ? part.error : new ErrorBeforeOutput("", { cause: part.error });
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
  if (!finish) throw new RetryableError(codes.incompleteResponse, endedEarly);
  return { ...collected, ...finish };
}

/** An unknown reason only gets a warning, because a provider may end every response with it. */
function checkFinishReason({ attempt }: AgentCall, { unified, raw = "" }: Response["finishReason"]): void {
  if (unified === "error" || brokenOff.includes(raw))
    throw new RetryableError(codes.incompleteResponse, "the model's response has ended in an error");
  if (unified === "other" && raw && !ordinary.includes(raw)) {
    const message = `the model's response has the unknown finish reason "${raw}", and may be cut off`;
    attempt.warnings.add(codes.incompleteResponse, message);
  }
}

/** A stream without a finish reason cannot be told from one that was cut off. */
function checkEnd({ streams }: AgentCall, reason: Response["finishReason"]): void {
  // A model may stream without being asked to. The packages of some providers end a cut stream with "other".
  const standIns = streams ? ["interrupted", "other"] : ["interrupted"];
  if (reason.raw || !standIns.includes(reason.unified)) return;
  throw new RetryableError(codes.incompleteResponse, `${endedEarly}: if the provider never sends one, omit \`stream\``);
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
