// The caller of the failover scenarios: see sdk/scenarios/README.md.
import { setTimeout as sleep } from "node:timers/promises";
import { Holdfast } from "holdfast-sdk";

const app = new Holdfast();
const argument = process.argv[2] ?? "";

async function submit(kind: string): Promise<never> {
  for (;;) {
    await app.submit(kind);
    console.log("ok");
    await sleep(50);
  }
}

async function awaitResult(id: string): Promise<void> {
  await app.get(id);
  console.log("ok");
  await app.result(id);
  console.log("ok");
}

await (process.env.SCENARIO_CALL === "submit" ? submit(argument) : awaitResult(argument));
