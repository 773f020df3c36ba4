// The caller of the failover and lock scenarios: see sdk/scenarios/README.md.
import { text } from "node:stream/consumers";
import { setTimeout as sleep } from "node:timers/promises";
import { Holdfast, LockLostError } from "holdfast-sdk";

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

async function keepCounting(url: string): Promise<never> {
  // This ignores the lock's signal, so that a late write reaches the store.
  async function post(path: string): Promise<string> {
    const response = await fetch(`${url}/${path}`, { method: "POST" });
    return response.text();
  }

  for (;;) {
    try {
      await app.withLock("locks/counter", { ttlMs: 5000 }, async (lock) => {
        const value = Number(await post(`read/${lock.fencingToken}`));
        await post(`write/${lock.fencingToken}/${value + 1}`);
      });
    } catch (error) {
      if (!(error instanceof LockLostError)) throw error;
      console.log("ok");
    }
  }
}

async function hold(name: string): Promise<void> {
  await app.withLock(name, { ttlMs: 4000 }, async () => {
    console.log("ok");
    await text(process.stdin);
  });
}

switch (process.env.SCENARIO_CALL) {
  case "submit":
    await submit(argument);
    break;
  case "count":
    await keepCounting(argument);
    break;
  case "hold":
    await hold(argument);
    break;
  case "nest":
    await app.withLock(argument, () => app.withLock(argument, () => undefined));
    break;
  default:
    await awaitResult(argument);
}
