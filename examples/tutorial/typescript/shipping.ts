// shipping.ts
import { app, bookParcel } from "./shop.js";

export const ship = app.job("ship", { version: 1, checkable: true }, async (run, item: string) => {
  await run.step("book", () => bookParcel(item));
});
