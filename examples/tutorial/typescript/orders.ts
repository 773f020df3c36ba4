// orders.ts
import { StepError } from "holdfast-sdk";
import { ship } from "./shipping.js";
import { app, charge, checkFraud, type Order, reserve } from "./shop.js";

const threeDaysMs = 3 * 24 * 3600 * 1000;

export const processOrder = app.workflow("order", { version: 2 }, async (run, order: Order) => {
  if (run.handlerVersion >= 2) {
    await run.step("check fraud", () => checkFraud(order));
  }
  await run.step("reserve", () => reserve(order));
  if (order.total > 100) {
    const title = `Accept an order of ${order.total}?`;
    try {
      const approved = await run.ask("approve", { title, schema: Boolean, withinMs: threeDaysMs });
      if (!approved) return "rejected";
    } catch (error) {
      if (error instanceof StepError && error.code === "no_answer") return "expired";
      throw error;
    }
  }
  const receipt = await run.step("charge", ({ idempotencyKey }) => charge(order, idempotencyKey));
  await run.all(order.items.map((item, i) => run.spawn(`ship ${i}`, ship, item)));
  return receipt;
});
