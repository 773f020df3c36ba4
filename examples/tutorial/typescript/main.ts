// main.ts
import "./orders.js"; // it registers the handlers
import { app } from "./shop.js";

await app.work({ leaseTtlMs: 5000, reclaim: true });
