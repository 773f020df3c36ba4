import {
  type ChatAddToolApproveResponseFunction,
  getToolName,
  isStaticToolUIPart,
  type ToolUIPart,
  type UIMessage,
} from "ai";

interface Props {
  /** Whether the message's turn is unfinished. */
  live: boolean;
  answer: ChatAddToolApproveResponseFunction;
}

export function awaitsApproval(message?: UIMessage): boolean {
  return message?.parts.filter(isStaticToolUIPart).some(({ state }) => state === "approval-requested") ?? false;
}

export function Message({ message, ...props }: Props & { message: UIMessage }) {
  const empty = message.parts.every(({ type }) => type === "step-start");
  return (
    <article className={message.role} aria-label={message.role === "user" ? "You" : "Assistant"}>
      {message.parts.map((part, i) => (
        <Part key={i} part={part} {...props} />
      ))}
      {empty && !props.live && <p className="note">No reply</p>}
    </article>
  );
}

function Part({ part, ...props }: Props & { part: UIMessage["parts"][number] }) {
  if (isStaticToolUIPart(part)) return <ToolCall part={part} {...props} />;
  if (part.type === "text") return <p>{part.text}</p>;
  if (part.type !== "reasoning") return null;
  return (
    <details className="note">
      <summary>Reasoning</summary>
      <p>{part.text}</p>
    </details>
  );
}

function ToolCall({ part, live, answer }: Props & { part: ToolUIPart }) {
  return (
    <div className="tool">
      <code>
        <b>{getToolName(part)}</b> {JSON.stringify(part.input)}
      </code>
      <p className="note">{statusOf(part, live)}</p>
      {live && part.state === "approval-requested" && (
        <div className="controls">
          <button className="primary" onClick={() => void answer({ id: part.approval.id, approved: true })}>
            Approve
          </button>
          <button onClick={() => void answer({ id: part.approval.id, approved: false })}>Deny</button>
        </div>
      )}
    </div>
  );
}

function statusOf(part: ToolUIPart, live: boolean): string {
  if (part.state === "output-available")
    return typeof part.output === "string" ? part.output : JSON.stringify(part.output);
  if (part.state === "output-error") return part.errorText;
  if (part.state === "output-denied") return part.approval.reason ?? "Denied";
  if (!live) return "The tool call did not finish.";
  return part.state === "approval-requested" ? "Needs your approval" : "In progress…";
}
