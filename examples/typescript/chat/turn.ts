// Each message of a chat has a workflow of its own, which replies to it.
import { Holdfast } from "holdfast-sdk";
import { durable } from "holdfast-sdk/ai";
import { z } from "zod";
import { agent } from "./agent.ts";
import * as history from "./history.ts";

export const app = new Holdfast();
export const spendingKey = (user: string) => `spending/${user}`;

// region turn
// A turn that a deploy has stalled cannot clean up. Once it is canceled, this timeout frees its chat.
const options = { cleanupTimeoutMs: 3000 };
// The history is JSON already, so it has the same type when the step has stored it.
const schema = z.custom<ReturnType<typeof history.load>>();

export const turn = app.workflow("chat-turn", options, async (run, { user }: { user: string }) => {
  const { messages, previous } = await run.step("load", () => history.load(run.id), { schema });
  const ai = durable(run, {
    chat: { previous, save: (reply) => history.save(run.id, reply) },
    approvalTimeoutMs: 24 * 3600 * 1000,
    // A 429 pauses the first key, which therefore is not the user's.
    modelSteps: { attempts: 3, timeoutMs: 120_000, limitKeys: ["model", spendingKey(user)] },
    toolSteps: { attempts: 3 },
  });
  await ai.agent(agent).generate({ messages });
});
// endregion
