import type * as wire from "../values/wire.js";

/** A question of an unfinished job that can be answered. Pass it to `Holdfast.answer`. */
export interface Question {
  jobId: string;
  /** The kind and labels of the job. */
  kind: string;
  labels: Record<string, string>;
  name: string;
  number: number;
  askedAt: Date;
  /** It is absent while the question is being sent. */
  deadline?: Date;
  /** It is empty if the question has none. */
  title: string;
  payload?: unknown;
  /** The JSON Schema of the answer. */
  jsonSchema?: Record<string, unknown>;
  /** The cluster rejects an answer that does not match `jsonSchema`. */
  validated: boolean;
  /** If present, only these people, groups or credentials may answer. */
  approvers?: string[];
}

/** @internal */
export function questionOf(listed: wire.OpenQuestion): Question {
  const { process_id, kind, labels, name, number, asked_at_ms, deadline_ms, title, payload, schema, validated } =
    listed;
  return {
    jobId: process_id,
    kind,
    labels,
    name,
    number,
    askedAt: new Date(asked_at_ms),
    deadline: deadline_ms > 0 ? new Date(deadline_ms) : undefined,
    title,
    payload,
    jsonSchema: schema,
    validated,
    ...(listed.approvers?.length && { approvers: listed.approvers }),
  };
}
