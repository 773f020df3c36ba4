// Stands in for a language model, so that the example needs no account.
import { simulateReadableStream } from "ai";
import { MockLanguageModelV4 } from "ai/test";

type Prompt = Parameters<MockLanguageModelV4["doStream"]>[0]["prompt"];
type Stream = Awaited<ReturnType<MockLanguageModelV4["doStream"]>>["stream"];
type Chunk = Stream extends ReadableStream<infer T> ? T : never;

const help = 'I follow a script. Try "Where is order 42?", "Refund order 42" or "Tell me a story".';
const days = Array.from({ length: 20 }, (_, i) => `On day ${i + 1}, the parcel came a little closer.`);
const story = `${days.join(" ")} Then it arrived, exactly once.`;

export const scriptedModel = new MockLanguageModelV4({
  modelId: "scripted",
  doStream: ({ prompt, abortSignal }) => {
    const chunks = respond(prompt);
    const stream = simulateReadableStream({ chunks: [...chunks, finish(prompt, chunks)], chunkDelayInMs: 50 });
    return Promise.resolve({
      stream: stream.pipeThrough(new TransformStream<Chunk, Chunk>(), { signal: abortSignal }),
    });
  },
});

function respond(prompt: Prompt): Chunk[] {
  const last = prompt.at(-1)?.content.at(-1);
  if (typeof last !== "object") return say("text", help);
  if (last.type === "tool-result") {
    return say(
      "text",
      last.output.type === "text" ? `${last.output.value} Anything else?` : "I did not complete that.",
    );
  }

  const text = last.type === "text" ? last.text : "";
  const order = /\d+/.exec(text)?.[0];
  if (!order) return say("text", /story/i.test(text) ? story : help);
  const toolName = /refund/i.test(text) ? "refund" : "lookup";
  return [
    ...say("reasoning", `This is about order ${order}, so I need the ${toolName} tool.`),
    { type: "tool-call", toolCallId: crypto.randomUUID(), toolName, input: JSON.stringify({ order }) },
  ];
}

function say(type: "text" | "reasoning", text: string): Chunk[] {
  const words = text.split(/(?= )/).map((delta): Chunk => ({ type: `${type}-delta`, id: type, delta }));
  return [{ type: `${type}-start`, id: type }, ...words, { type: `${type}-end`, id: type }];
}

function finish(prompt: Prompt, chunks: Chunk[]): Chunk {
  const reason = chunks.at(-1)?.type === "tool-call" ? "tool-calls" : "stop";
  const input = Math.ceil(JSON.stringify(prompt).length / 4);
  return {
    type: "finish",
    finishReason: { unified: reason, raw: reason },
    usage: {
      inputTokens: { total: input, noCache: input, cacheRead: 0, cacheWrite: 0 },
      outputTokens: { total: chunks.length, text: chunks.length, reasoning: 0 },
    },
  };
}
