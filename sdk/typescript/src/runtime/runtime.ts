// Bun and Deno implement most of Node's modules. The modules that work around the rest ask this one.
import v8 from "node:v8";

export const runtime = process.versions.bun ? "Bun" : process.versions.deno ? "Deno" : "Node.js";

/** Deno has them only on the default export. Those of Bun throw. */
export const promiseHooks = runtime === "Bun" ? undefined : v8.promiseHooks;
