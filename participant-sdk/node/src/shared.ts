// A bundler such as that of Next.js can load this package several times in one process. All copies must see the same
// blocks and pools, so the package keeps its state on `globalThis`.

/** Returns the process's value of this name. The first copy of the package provides it. */
export function shared<T>(name: string, first: T): T {
  const key = Symbol.for(`pactum-pg.${name}`);
  if (!(key in globalThis)) Reflect.set(globalThis, key, first);
  return Reflect.get(globalThis, key);
}

/** Makes `instanceof` accept the instances of this class from all copies of the package. */
export function shareClass(name: string, type: { prototype: object }): void {
  const brand = Symbol.for(`pactum-pg.${name}`);
  Object.defineProperty(type.prototype, brand, { value: true });
  Object.defineProperty(type, Symbol.hasInstance, {
    value(this: unknown, instance: unknown) {
      return this === type ? brand in Object(instance) : Function[Symbol.hasInstance].call(this, instance);
    },
  });
}
