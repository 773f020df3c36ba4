// An OpenAI-compatible endpoint whose responses the test writes, piece by piece.
import { on, once } from "node:events";
import { createServer, type IncomingMessage, type ServerResponse } from "node:http";
import type { AddressInfo } from "node:net";
import { json } from "node:stream/consumers";

interface Body {
  messages: { role: string; content: string | null }[];
}

export async function startModel() {
  const server = createServer().listen(0, "127.0.0.1");
  const requests = on(server, "request");
  await once(server, "listening");
  return {
    url: `http://127.0.0.1:${(server.address() as AddressInfo).port}`,
    async next(): Promise<ModelRequest> {
      const [request, response] = (await requests.next()).value as [IncomingMessage, ServerResponse];
      return new ModelRequest((await json(request)) as Body, response);
    },
    stop() {
      server.close();
      server.closeAllConnections();
    },
  };
}

class ModelRequest {
  /** The messages after the instructions, each as `role: content`. */
  readonly messages: string[];
  readonly response: ServerResponse;

  constructor({ messages }: Body, response: ServerResponse) {
    this.messages = messages.slice(1).map(({ role, content }) => `${role}: ${content ?? ""}`);
    this.response = response.setHeader("content-type", "text/event-stream");
  }

  say(content: string) {
    this.#write({ choices: [{ delta: { content } }] });
  }

  finish(content: string, tokens = 1) {
    this.#end({ content }, "stop", tokens);
  }

  call(name: string, input: object = { order: "42" }) {
    const call = { index: 0, id: "call", type: "function", function: { name, arguments: JSON.stringify(input) } };
    this.#end({ tool_calls: [call] }, "tool_calls", 1);
  }

  reject() {
    this.response.writeHead(400).end(JSON.stringify({ error: { message: "secret" } }));
  }

  #end(delta: object, reason: string, tokens: number) {
    this.#write({
      choices: [{ delta, finish_reason: reason }],
      usage: { prompt_tokens: 1, completion_tokens: tokens },
    });
    this.response.end("data: [DONE]\n\n");
  }

  #write(chunk: object) {
    this.response.write(`data: ${JSON.stringify(chunk)}\n\n`);
  }
}
