// shipping.ts
import { app, bookParcel } from "./shop.js";

export const ship = app.workflow("ship", async (run, item: string) => {
  await run.step("book", () => bookParcel(item));
});
