import assert from "node:assert/strict";
import { test } from "node:test";
import { Holdfast } from "holdfast-sdk";
import { z } from "zod";
import { work } from "./support.js";

const app = new Holdfast();

function extend(loan: z.infer<typeof Loan>) {
  return { book: loan.book, due: new Date(loan.due.getTime() + 14 * 24 * 3_600_000) };
}

// region types
const Loan = z.object({ book: z.string(), due: z.coerce.date() });

const renew = app.job("renew", { version: 1, input: Loan }, async (run, loan) => {
  const extended = await run.step("extend", () => extend(loan), { schema: Loan });
  return extended.due.getUTCFullYear(); // without the schema, `due` would be a string
});
// endregion

work(app);

test("a schema restores what JSON loses", async () => {
  const job = await renew.submit({ book: "Emma", due: new Date("2030-12-24") });
  assert.equal(await renew.result(job.id), 2031);
});
