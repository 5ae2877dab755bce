/** Returns a view of the object in which some members are replaced. The object itself stays as it is. */
export function overlay<T extends object>(original: T, members: object): T {
  return new Proxy(original, {
    get: (_, name) => Reflect.get(Object.hasOwn(members, name) ? members : original, name),
  });
}
