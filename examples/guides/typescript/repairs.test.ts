import assert from "node:assert/strict";
import { test } from "node:test";
import { Holdfast, JobFailedError, PermanentError, StepError } from "holdfast-sdk";
import { work } from "./support.js";

const app = new Holdfast();
const unreadable = new Set(["b.pdf"]);
const published: string[] = [];

function read(file: string): string {
  if (unreadable.has(file)) throw new PermanentError("unreadable", file);
  return `text of ${file}`;
}

const publish = (text: string) => published.push(text);

const importFiles = app.workflow("import", async (run, files: string[]) => {
  async function tryRead(file: string) {
    try {
      return await run.step("read", () => read(file));
    } catch (error) {
      if (error instanceof StepError) return null;
      throw error;
    }
  }
  async function publishIfRead(text: string | null) {
    // Skip the item here, so that the others keep their indexes.
    if (text !== null) await run.step("publish", () => publish(text));
  }

  const texts = await run.map("files", files, tryRead, { limit: 8 });
  await run.map("texts", texts, publishIfRead, { limit: 8 });
  if (texts.includes(null)) throw new PermanentError("incomplete");
});

work(app);

test("a repair publishes each text once", async () => {
  const job = await importFiles.submit(["a.pdf", "b.pdf", "c.pdf"]);
  await assert.rejects(importFiles.result(job.id), JobFailedError);
  unreadable.clear();
  await app.continueJob(job.id, { rerun: ["files/*/read"], force: true });
  await importFiles.result(job.id);
  assert.deepEqual(published.sort(), ["text of a.pdf", "text of b.pdf", "text of c.pdf"]);
});
