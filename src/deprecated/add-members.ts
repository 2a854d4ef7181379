/**
 * Adds methods and getters to a prototype as non-enumerable properties, as `class` does. This
 * function has a file of its own, so that the adapters for the `rpcnet` entry point can use it
 * without loading the adapters for the cluster.
 */
export function addMembers<T extends object>(prototype: T, members: object & ThisType<T>): void {
  for (const [name, member] of Object.entries(Object.getOwnPropertyDescriptors(members)))
    Object.defineProperty(prototype, name, { ...member, enumerable: false });
}
