// shipping.ts
import { app, bookParcel } from "./shop.js";

export const ship = app.job("ship", { version: 1 }, async (run, item: string) => {
  await run.step("book", () => bookParcel(item));
});
