import assert from "node:assert/strict";
import { test } from "node:test";
import { isDeepStrictEqual } from "node:util";
import { Holdfast, StepError } from "holdfast-sdk";
import { startCluster } from "holdfast-sdk/testing";
import { work } from "./support.js";
import { suspended } from "./waiting.js";

interface Refund {
  order: string;
  cents: number;
}

const app = new Holdfast();
const pay = (refund: Refund) => `refunded ${refund.cents}`;

// region ask
const processRefund = app.workflow("refund", async (run, refund: Refund) => {
  try {
    const approved = await run.ask("approve", {
      schema: Boolean,
      title: `Refund order ${refund.order}?`,
      payload: { order: refund.order, cents: refund.cents },
      withinMs: 3 * 24 * 3_600_000,
    });
    if (!approved) return "rejected";
  } catch (error) {
    if (error instanceof StepError && error.code === "no_answer") return "expired";
    throw error;
  }
  return run.step("pay", () => pay(refund));
});
// endregion

const payout = app.workflow("payout", async (run) => {
  const approved = await run.ask("approve", {
    schema: Boolean,
    approvers: ["token/finance"],
    withinMs: 3 * 24 * 3_600_000,
  });
  return approved;
});

work(app);

function review(title: string | undefined, payload: unknown): Promise<boolean> {
  return Promise.resolve(title === "Refund order 17?" && isDeepStrictEqual(payload, { order: "17", cents: 250 }));
}

test("one refund is approved, and one rejected", async () => {
  const small = await processRefund.submit({ order: "17", cents: 250 });
  const large = await processRefund.submit({ order: "18", cents: 90_000 });
  await suspended(app, small.id);
  await suspended(app, large.id);
  for await (const question of app.questions({ kind: "refund" })) {
    const approved = await review(question.title, question.payload);
    await app.answer(question, approved);
  }
  assert.equal(await processRefund.result(small.id), "refunded 250");
  assert.equal(await processRefund.result(large.id), "rejected");
});

test("a cluster without TLS cannot verify approvers", async () => {
  const { id } = await payout.submit(null, { attempts: 1 });
  await assert.rejects(payout.result(id), /TLS/);
});

test("a member of the group approves", async (t) => {
  const payouts = new Holdfast();
  const groupPayout = payouts.workflow("payout", (run) =>
    run.ask("approve", { schema: Boolean, approvers: ["group/corp/finance"], withinMs: 3 * 24 * 3_600_000 }),
  );
  const answerAs = ["oidc/corp/ann@example.com", "group/corp/finance"];
  const cluster = await startCluster({ timeSkipping: true, answerAs });
  t.after(() => cluster.stop());
  cluster.work(payouts);

  const { id } = await groupPayout.submit(null);
  await cluster.advance({ days: 1 });
  for await (const question of payouts.questions({ kind: "payout" })) await payouts.answer(question, true);
  assert.equal(await groupPayout.result(id), true);
});
