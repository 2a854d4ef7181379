/**
 * Adds methods and getters to a prototype as `class` does: not enumerable. It has a file of its own
 * because the adapters of `rpcnet` must not load those of the cluster.
 */
export function addMembers<T extends object>(prototype: T, members: object & ThisType<T>): void {
  for (const [name, member] of Object.entries(Object.getOwnPropertyDescriptors(members)))
    Object.defineProperty(prototype, name, { ...member, enumerable: false });
}
