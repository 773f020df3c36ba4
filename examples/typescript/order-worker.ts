// The README's workflow: it reserves an item, waits for an approval, and ships the item.
import { Holdfast } from "holdfast-sdk";

const app = new Holdfast(); // uses HOLDFAST_HTTP, or the addresses of `holdfast dev`
const dayMs = 24 * 3_600_000;

function reserve(item: string) {
  console.log("reserving", item);
}

function ship(item: string) {
  console.log("shipping", item);
  return "shipped";
}

// region workflow
app.workflow("order", async (run, item: string) => {
  await run.step("reserve", () => reserve(item));
  const approved = await run.ask("approve", { title: `Ship the ${item}?`, schema: Boolean, withinMs: 3 * dayMs });
  if (!approved) return "rejected";
  return await run.step("ship", () => ship(item));
});
// endregion

await app.work({ leaseTtlMs: 5000, reclaim: true });
