// orders.ts
import { app, charge, type Order, reserve } from "./shop.js";

export const processOrder = app.workflow("order", async (run, order: Order) => {
  await run.step("reserve", () => reserve(order));
  return await run.step("charge", ({ idempotencyKey }) => charge(order, idempotencyKey));
});
