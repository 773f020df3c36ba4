// The SDK may share its process with other copies of itself, and may run in a VM context, as under Jest. There,
// `instanceof` fails for whatever Node's own modules create.
import { types } from "node:util";
import { runInThisContext } from "node:vm";

/** Jest gives its tests an imitation of `process`, which gets no events. */
export function realProcess(): NodeJS.Process {
  return runInThisContext("process") as NodeJS.Process;
}

export function isError(value: unknown): value is Error {
  return value instanceof Error || value instanceof DOMException || types.isNativeError(value);
}

/** Returns the one object of this name in the process. Other versions use it too, so never change its type. */
export function shared<T>(name: string, create: () => T): T {
  const key = Symbol.for(`holdfast-sdk.${name}`);
  const owner = realProcess();
  if (!(key in owner)) Object.defineProperty(owner, key, { value: create() });
  return Reflect.get(owner, key) as T;
}

/**
 * Makes `instanceof` accept the errors of the same class in other copies of the package. Those of 0.3.0 have no
 * brand, and are recognized by their name and fields.
 */
export function brandErrors(type: { prototype: Error }, name: string, fields: string[]): void {
  const brand = Symbol.for(`holdfast-sdk.${name}`);
  const isUnbranded = (error: Error) => hasName(error, name) && fields.every((field) => Object.hasOwn(error, field));
  Object.defineProperty(type.prototype, brand, { value: true });
  Object.defineProperty(type, Symbol.hasInstance, {
    value(this: unknown, value: unknown) {
      // The application's subclasses inherit this method.
      if (this !== type) return Function.prototype[Symbol.hasInstance].call(this, value);
      return isError(value) && (brand in value || isUnbranded(value));
    },
  });
}

/** A subclass may have replaced the error's name, and a minifier that of its class. */
function hasName(error: Error, name: string): boolean {
  for (let link: object | null = error; link; link = Reflect.getPrototypeOf(link)) {
    if ((link as { constructor?: { name: string } }).constructor?.name === name) return true;
  }
  return error.name === name;
}
