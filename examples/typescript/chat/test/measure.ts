// Compares the worker's CPU time for turn 20 and turn 200 of a chat: node test/measure.ts
import { once } from "node:events";
import { deploy, newChat, startWeb, stopAll } from "./deployment.ts";

const rounds = 3;
/** Each figure is the mean of this many turns on either side of the named one, and that one. */
const radius = 8;
const reply = "word ".repeat(100);

const probe = encodeURIComponent('process.on("message", () => process.send(process.cpuUsage()))');
const worker = await deploy(undefined, { NODE_OPTIONS: `--import=data:text/javascript,${probe}` });

async function cpuMs(): Promise<number> {
  worker.send("cpu");
  const [{ user, system }] = (await once(worker, "message")) as [NodeJS.CpuUsage];
  return (user + system) / 1000;
}

/** Runs the turns before the measured ones, which also warms the worker up. */
async function prepare(turn: number) {
  const chat = await newChat();
  const next = () => chat.exchange("Where is order 42?", { tool: "lookup", reply });
  for (let i = 1; i < turn - radius; i++) await next();
  return { next, meanMs: 0 };
}

try {
  await startWeb();
  for (let round = 0; round < rounds; round++) {
    const late = await prepare(200);
    const early = await prepare(20);
    const samples = 2 * radius + 1;
    for (let i = 0; i < samples; i++) {
      // The chats alternate, so a change in the machine's speed affects both.
      for (const chat of i % 2 ? [early, late] : [late, early]) {
        const start = await cpuMs();
        await chat.next();
        chat.meanMs += ((await cpuMs()) - start) / samples;
      }
    }
    const ratio = (late.meanMs / early.meanMs).toFixed(2);
    console.log(`turn 20: ${early.meanMs.toFixed(1)} ms, turn 200: ${late.meanMs.toFixed(1)} ms, ratio: ${ratio}`);
  }
} finally {
  await stopAll();
}
