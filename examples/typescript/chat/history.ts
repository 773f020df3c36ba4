// The chats are in the application's database, so they outlive their jobs.
import { DatabaseSync } from "node:sqlite";
import type { ModelMessage } from "ai";
import { PermanentError } from "holdfast-sdk";
import type { Reply } from "holdfast-sdk/ai";

export type Chat = { id: string; user: string };
/** A message of the user, with the job that replies to it. */
export type Turn = { message: string; text: string; job: string; reply: Reply | null };

const maxMessages = 20;

const db = new DatabaseSync(process.env.CHAT_DB ?? "chat.db", { timeout: 5000 });
const sql = db.createTagStore(); // binds the values of a template as parameters
db.exec(`
  CREATE TABLE IF NOT EXISTS chats (id TEXT PRIMARY KEY, user TEXT NOT NULL);
  CREATE TABLE IF NOT EXISTS turns (
    position  INTEGER PRIMARY KEY,
    chat      TEXT NOT NULL REFERENCES chats,
    message   TEXT NOT NULL,
    text      TEXT NOT NULL,
    job       TEXT NOT NULL UNIQUE,
    submitted INTEGER NOT NULL DEFAULT FALSE,
    reply     TEXT,
    UNIQUE (chat, message)
  );
  CREATE INDEX IF NOT EXISTS turns_in_order ON turns (chat, position);
  CREATE INDEX IF NOT EXISTS outbox ON turns (position) WHERE NOT submitted;
`);

const newJobId = () => `turn-${crypto.randomUUID()}`;
const parseTurn = (row: Record<string, unknown>) =>
  ({ ...row, reply: JSON.parse(String(row.reply)) as unknown }) as Turn;

export function addChat({ id, user }: Chat) {
  return sql.run`INSERT INTO chats VALUES (${id}, ${user})`;
}

export function findChat({ id, user }: Chat) {
  return sql.get`SELECT * FROM chats WHERE id = ${id} AND user = ${user}` as Chat | undefined;
}

export function turns(chat: Chat): Turn[] {
  return sql.all`SELECT * FROM turns WHERE chat = ${chat.id} ORDER BY position`.map(parseTurn);
}

/** Ignores a message that the chat already has. */
export function addTurn(chat: Chat, message: string, text: string) {
  return sql.run`INSERT INTO turns (chat, message, text, job)
    VALUES (${chat.id}, ${message}, ${text}, ${newJobId()}) ON CONFLICT DO NOTHING`;
}

/** Gives a turn a new job, if it is still the last one of its chat. */
export function replaceJob(chat: Chat, job: string) {
  return sql.run`UPDATE turns SET job = ${newJobId()}, submitted = FALSE
    WHERE job = ${job} AND position = (SELECT max(position) FROM turns WHERE chat = ${chat.id})`;
}

export function unsubmitted() {
  return sql.all`SELECT job, chat, user FROM turns JOIN chats ON chats.id = chat
    WHERE NOT submitted ORDER BY position` as { job: string; chat: string; user: string }[];
}

export function markSubmitted(job: string) {
  return sql.run`UPDATE turns SET submitted = TRUE WHERE job = ${job}`;
}

/** Returns the messages up to the job's own. It must not see later ones, or two turns could act on one request. */
export function load(job: string) {
  const [own, ...earlier] = sql.all`SELECT turns.* FROM turns JOIN turns AS own USING (chat)
    WHERE own.job = ${job} AND turns.position <= own.position
    ORDER BY turns.position DESC LIMIT ${maxMessages}`.map(parseTurn);
  if (!own) throw new PermanentError("no_turn", `no turn has the job ${job}`);

  const messages: ModelMessage[] = [{ role: "user", content: own.text }];
  // Only whole turns are added, so no tool call loses its result.
  for (const { text, reply } of earlier) {
    const exchange: ModelMessage[] = [{ role: "user", content: text }, ...(reply?.messages ?? [])];
    if (messages.length + exchange.length > maxMessages) break;
    messages.unshift(...exchange);
  }
  return { messages, previous: own.reply };
}

/** Ignores a job that was replaced, and the late write of a worker that has lost its lease. */
export function save(job: string, reply: Reply) {
  return sql.run`UPDATE turns SET reply = ${JSON.stringify(reply)}, submitted = TRUE
    WHERE job = ${job} AND (reply IS NULL OR reply ->> 'revision' < ${reply.revision})`;
}
