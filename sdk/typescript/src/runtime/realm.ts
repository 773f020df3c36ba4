// The SDK may share its process with other copies of itself, and may run in a VM context, as under Jest. There,
// `instanceof` fails for whatever Node's own modules create.
import { runInThisContext } from "node:vm";

/** Jest gives its tests an imitation of `process`, which gets no events. */
export function realProcess(): NodeJS.Process {
  return runInThisContext("process") as NodeJS.Process;
}

export function isError(value: unknown): value is Error {
  return value instanceof Error || value instanceof DOMException || Error.isError(value);
}

/** Returns the one object of this name in the process. Other versions use it too, so never change its type. */
export function shared<T>(name: string, create: () => T): T {
  const key = Symbol.for(`holdfast-sdk.${name}`);
  const owner = realProcess();
  if (!(key in owner)) Object.defineProperty(owner, key, { value: create() });
  return Reflect.get(owner, key) as T;
}

/** Makes `instanceof` accept the errors of the same class in other copies of the package. */
export function brandErrors(type: { prototype: Error }, name: string): void {
  const brand = Symbol.for(`holdfast-sdk.${name}`);
  Object.defineProperty(type.prototype, brand, { value: true });
  Object.defineProperty(type, Symbol.hasInstance, {
    value(this: unknown, value: unknown) {
      // The application's subclasses inherit this method.
      if (this !== type) return Function.prototype[Symbol.hasInstance].call(this, value);
      return isError(value) && brand in value;
    },
  });
}
