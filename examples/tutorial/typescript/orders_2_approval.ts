// orders.ts
import { StepError } from "holdfast-sdk";
import { app, charge, type Order, reserve } from "./shop.js";

const threeDaysMs = 3 * 24 * 3600 * 1000;

export const processOrder = app.workflow("order", async (run, order: Order) => {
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
  return await run.step("charge", ({ idempotencyKey }) => charge(order, idempotencyKey));
});
