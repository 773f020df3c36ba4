// orders.ts
import { app, charge, type Order, reserve } from "./shop.js";

export const processOrder = app.job("order", { version: 1 }, async (run, order: Order) => {
  await run.step("reserve", () => reserve(order));
  return await run.step("charge", ({ idempotencyKey }) => charge(order, idempotencyKey));
});
