// The TypeScript client of the command failover. It submits a job for each ID that it reads.
import { createInterface } from "node:readline";
import { Holdfast } from "holdfast-sdk";

const app = new Holdfast({ nodes: (process.argv[2] ?? "").split(",") });
console.log(JSON.stringify(`Node.js ${process.version}`));
for await (const id of createInterface({ input: process.stdin })) {
  const job = await app.submit("bench", null, { id });
  console.log(JSON.stringify(job.id));
}
