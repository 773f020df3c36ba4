// The lock holder of counting_holder.go.
import { setTimeout as sleep } from "node:timers/promises";
import { Holdfast } from "holdfast-sdk";

const { SCENARIO_URL: url = "" } = process.env;

async function post(path: string): Promise<string> {
  const response = await fetch(`${url}/${path}`, { method: "POST" });
  return response.text();
}

const app = new Holdfast();
for (;;) {
  await app.withLock("locks/counter", { ttlMs: 30_000 }, async (lock) => {
    const value = Number(await post(`read/${lock.fencingToken}`));
    await sleep(10);
    await post(`write/${lock.fencingToken}/${value + 1}`);
  });
}
