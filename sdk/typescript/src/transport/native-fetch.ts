// Tells whether the application has customized fetch or node:http, as mocks, tracers and proxies do. When in
// doubt, it has. They can be installed at any time, so no result is cached.
import { hasSubscribers } from "node:diagnostics_channel";
import http from "node:http";
import https from "node:https";
import { runtime } from "../runtime/runtime.js";

const dispatcherKey = Symbol.for("undici.globalDispatcher.2");
const legacyDispatcherKey = Symbol.for("undici.globalDispatcher.1");
const proxyVariables = ["HTTP_PROXY", "HTTPS_PROXY", "http_proxy", "https_proxy"];
/** A replacement may precede the import of the SDK, so only the source identifies the runtime's function. */
const nodeFetchSource = /internal\/deps\/undici|lazyUndici\(\)/;
const bunFetchSource = /^function fetch\(\) \{\s+\[native code\]/;
const requestSource = /^function request\(.*return (new |ReflectConstruct\()ClientRequest\b/s;
/** A tracer that subscribes to these need not replace any function. */
const fetchChannels = ["undici:request:create", "undici:request:headers"];
const httpChannels = ["http.client.request.created", "http.client.request.start", "http.client.response.finish"];

/** The function behind each wrapper that the workflow guards have put around fetch. */
export const guardedFetches = new WeakMap<object, unknown>();

export function hasProxy(): boolean {
  return proxyVariables.some((name) => process.env[name]);
}

/** Reports whether nothing intercepts or traces node:http and node:https. Only Node.js is checked. */
export function isNativeHttp(): boolean {
  if (runtime !== "Node.js") return true;
  if (httpChannels.some(hasSubscribers)) return false;
  return hasSource(http.request, requestSource) && hasSource(https.request, requestSource);
}

export function isFetchTraced(): boolean {
  return fetchChannels.some(hasSubscribers);
}

/** Reports whether nothing intercepts or traces fetch. Deno is not checked. */
export function isNativeFetch(): boolean {
  if (runtime === "Deno") return true;
  const original: unknown = guardedFetches.get(globalThis.fetch) ?? globalThis.fetch;
  if (runtime === "Bun") return hasSource(original, bunFetchSource) && !("mock" in fetch);
  if (!hasSource(original, nodeFetchSource) || isFetchTraced()) return false;
  // Node creates its dispatcher on the first use of fetch.
  const dispatcher = Reflect.get(globalThis, dispatcherKey) as object | undefined;
  const legacy = Reflect.get(globalThis, legacyDispatcherKey) as object | undefined;
  if (dispatcher && !isDefaultAgent(dispatcher)) return false;
  // undici 8, as in Node.js 26, puts a wrapper of that dispatcher under the key that older versions use.
  return legacy === undefined || isUnmodified(legacy, "Dispatcher1Wrapper") || isDefaultAgent(legacy);
}

function hasSource(value: unknown, source: RegExp): boolean {
  return typeof value === "function" && source.test(Function.prototype.toString.call(value));
}

function isUnmodified(dispatcher: object, className: string): boolean {
  if (dispatcher.constructor.name !== className) return false;
  // Interceptors replace this method.
  const prototype = Reflect.getPrototypeOf(dispatcher) as object;
  return Reflect.get(dispatcher, "dispatch") === Reflect.get(prototype, "dispatch");
}

/** undici has no public way to read the settings of a dispatcher. */
function isDefaultAgent(dispatcher: object): boolean {
  const symbols = Object.getOwnPropertySymbols(dispatcher);
  const field = (name: string) => {
    const key = symbols.find(({ description }) => description === name);
    return key && (Reflect.get(dispatcher, key) as Record<string, unknown> | undefined);
  };
  if (!isUnmodified(dispatcher, "Agent") || field("factory")?.name !== "defaultFactory") return false;
  const options = field("options");
  return options !== undefined && Object.values(options).every((value) => value === undefined || value === Infinity);
}
