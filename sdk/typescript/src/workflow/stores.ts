// A workflow that is kept in memory has the async context of the attempt that started it. Its steps need the stores
// that hooks have set for the current attempt, but must not lose those that the workflow has set.
import { AsyncLocalStorage } from "node:async_hooks";

type Storage = AsyncLocalStorage<unknown>;
export type Stores = ReadonlyMap<Storage, unknown>;

export const noStores: Stores = new Map();

/**
 * Notes which storages are set, because no API lists them. The caller has to end that in the same tick, by calling
 * the returned function, which returns their stores.
 */
export function watchStores(): () => Stores {
  const { prototype } = AsyncLocalStorage;
  const storages = new Set<Storage>();
  const apply = (method: () => unknown, storage: Storage, args: unknown[]): unknown => {
    storages.add(storage);
    return Reflect.apply(method, storage, args);
  };
  const methods = ["run", "enterWith"].map((name) => [name, Reflect.get(prototype, name) as () => unknown] as const);
  for (const [name, method] of methods) Reflect.set(prototype, name, new Proxy(method, { apply }));
  return () => {
    for (const [name, method] of methods) Reflect.set(prototype, name, method);
    return new Map(Array.from(storages, (storage) => [storage, storage.getStore()]));
  };
}

/** Calls a function with the stores of one attempt in place of those of another. */
export function swapStores<T>(from: Stores, to: Stores, fn: () => T): T {
  if (from === to) return fn();
  for (const storage of new Set([...from.keys(), ...to.keys()])) {
    const inner = fn;
    if (storage.getStore() === from.get(storage)) fn = () => storage.run(to.get(storage), inner);
  }
  return fn();
}
