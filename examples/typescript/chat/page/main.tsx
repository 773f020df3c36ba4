import { useChat } from "@ai-sdk/react";
import {
  DefaultChatTransport,
  generateId,
  lastAssistantMessageIsCompleteWithApprovalResponses,
  type UIMessage,
} from "ai";
import { type SubmitEvent, useEffect, useRef, useState } from "react";
import { createRoot } from "react-dom/client";
import { awaitsApproval, Message } from "./message.tsx";

interface Saved {
  messages: UIMessage[];
  /** The job of the last reply, if that is unfinished. */
  job?: string;
  /** The user's messages that wait for that job. */
  queued: string[];
}

const url = location.pathname;

const transport = new DefaultChatTransport({
  // The server has the history, so it gets only the last message.
  prepareSendMessagesRequest: ({ messages, trigger }) => ({
    api: `${url}/messages?trigger=${trigger}`,
    body: messages.at(-1) ?? {},
  }),
  prepareReconnectToStreamRequest: ({ body }) => ({ api: `${url}/replies/${String(body?.job)}` }),
  resumeStreamIsReplay: true,
});

function useSavedChat(onError: (error: Error) => void) {
  const [queued, setQueued] = useState<string[]>([]);
  const [loading, setLoading] = useState(true);
  const latestLoad = useRef(0);
  const chat = useChat({
    transport,
    sendAutomaticallyWhen: lastAssistantMessageIsCompleteWithApprovalResponses,
    onFinish: ({ isAbort }) => {
      if (!isAbort && queued.length > 0) void load();
    },
  });

  /** Shows the history, and follows the unfinished reply from its start. */
  async function load() {
    const thisLoad = ++latestLoad.current;
    setLoading(true);
    try {
      await chat.stop();
      const response = await request("messages");
      const { messages, job, queued } = (await response.json()) as Saved;
      if (thisLoad !== latestLoad.current) return;
      chat.clearError();
      chat.setMessages(job ? messages.slice(0, -1) : messages);
      setQueued(queued);
      if (job) await chat.resumeStream({ body: { job } });
    } catch (error) {
      onError(error as Error);
    }
    if (thisLoad === latestLoad.current) setLoading(false);
  }

  useEffect(() => void load(), []);
  const busy = loading || chat.status === "submitted" || chat.status === "streaming";
  return { chat, queued, busy, load };
}

function ChatPage() {
  // A draft that is sent again after an error has the same ID, so it is stored once.
  const [draft, setDraft] = useState({ id: "", text: "" });
  const [failure, setFailure] = useState<Error>();
  const { chat, queued, busy, load } = useSavedChat(setFailure);
  const last = chat.messages.at(-1);
  const unfinished = busy || awaitsApproval(last);
  const error = failure ?? chat.error;

  async function send(event: SubmitEvent) {
    event.preventDefault();
    setFailure(undefined);
    const message: UIMessage = { id: draft.id, role: "user", parts: [{ type: "text", text: draft.text }] };
    if (busy) {
      // useChat follows one reply at a time, so this message waits on the server.
      await post("messages", message);
      void load();
    } else {
      void chat.sendMessage(message);
    }
    setDraft((current) => (current === draft ? { id: "", text: "" } : current));
  }

  async function stop() {
    setFailure(undefined);
    await post("stop"); // chat.stop() would only disconnect
    if (!busy) void load();
  }

  return (
    <>
      <div className="scroller" role="log" aria-label="Messages" aria-busy={busy} tabIndex={0}>
        <div className="messages">
          {!busy && !last && <p className="note">Try “Where is order 42?”, “Refund order 42” or “Tell me a story”.</p>}
          {chat.messages.map((message) => (
            <Message
              key={message.id}
              message={message}
              live={unfinished && message === last}
              answer={chat.addToolApprovalResponse}
            />
          ))}
          {queued.map((text, i) => (
            <article key={i} className="user queued" aria-label="You">
              <p>{text}</p>
              <p className="note">Queued</p>
            </article>
          ))}
        </div>
      </div>
      {error && <p role="alert">{error.message}</p>}
      <div className="controls">
        <p role="status" className="note">
          {busy && "Replying…"}
        </p>
        {unfinished && <button onClick={() => void stop().catch(setFailure)}>Stop</button>}
        {!unfinished && last && <button onClick={() => void chat.regenerate()}>Regenerate</button>}
      </div>
      <form onSubmit={(event) => void send(event).catch(setFailure)}>
        <input
          aria-label="Message"
          placeholder="Write a message"
          autoFocus
          maxLength={4000}
          value={draft.text}
          onChange={({ target }) => setDraft({ id: generateId(), text: target.value })}
        />
        <button className="primary" disabled={!draft.text.trim()}>
          Send
        </button>
      </form>
    </>
  );
}

async function request(path: string, init?: RequestInit): Promise<Response> {
  const response = await fetch(`${url}/${path}`, init);
  if (!response.ok) throw new Error(await response.text());
  return response;
}

async function post(path: string, body = {}) {
  const headers = { "content-type": "application/json" };
  const response = await request(path, { method: "POST", headers, body: JSON.stringify(body) });
  await response.body?.cancel();
}

createRoot(document.querySelector("main") as HTMLElement).render(<ChatPage />);
