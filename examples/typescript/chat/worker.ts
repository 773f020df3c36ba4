import { app } from "./turn.ts";

// `holdfast job check` rejects calls to the cluster.
if (!process.env.HOLDFAST_CHECK) {
  // Each user's tokens for a day. In production, an operator sets this once.
  await app.limits.set("spending/", { each: true, unitRates: { tokens: { count: 200_000, perMs: 24 * 3600 * 1000 } } });
}

// If this worker dies, its replies pause until the lease expires.
await app.work({ leaseTtlMs: 5000, reclaim: true });
