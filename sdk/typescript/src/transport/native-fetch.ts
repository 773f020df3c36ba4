// Tells whether the application has customized fetch, as mocks, tracers and proxies do. When in doubt, it has.
import { runtime } from "../runtime/runtime.js";

const dispatcherKey = Symbol.for("undici.globalDispatcher.2");
const legacyDispatcherKey = Symbol.for("undici.globalDispatcher.1");
const proxyVariables = ["HTTP_PROXY", "HTTPS_PROXY", "http_proxy", "https_proxy"];
/** A replacement may precede the import of the SDK, so only the source identifies Node's function. */
const nativeSource = /internal\/deps\/undici|lazyUndici\(\)/;

/** The function behind each wrapper that the workflow guards have put around fetch. */
export const guardedFetches = new WeakMap<object, unknown>();

export function hasProxy(): boolean {
  return proxyVariables.some((name) => process.env[name]);
}

/** Reports whether a request through node:http would bypass nothing that the application has installed. */
export function isNativeFetch(): boolean {
  if (runtime !== "Node.js") return false;
  const original: unknown = guardedFetches.get(globalThis.fetch) ?? globalThis.fetch;
  if (typeof original !== "function" || !nativeSource.test(Function.prototype.toString.call(original))) return false;
  // Node creates its dispatcher on the first use of fetch.
  const dispatcher = Reflect.get(globalThis, dispatcherKey) as object | undefined;
  const legacy = Reflect.get(globalThis, legacyDispatcherKey) as object | undefined;
  if (dispatcher && !isDefaultAgent(dispatcher)) return false;
  // undici 8, as in Node.js 26, puts a wrapper of that dispatcher under the key that older versions use.
  return legacy === undefined || isUnmodified(legacy, "Dispatcher1Wrapper") || isDefaultAgent(legacy);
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
