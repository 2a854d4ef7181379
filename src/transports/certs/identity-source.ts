// Remembers from which files `loadIdentity` has read an identity, so that nodes and pools can renew
// it without an option of their own.
import type { ListenerIdentity } from '../../base/interfaces/transport.ts';

/** Records that `reload` reads the files of `identity` again. */
export function rememberSource(identity: ListenerIdentity, reload: () => Promise<ListenerIdentity>): void {
  SOURCES.set(identity, { fields: { ...identity }, reload });
}

/**
 * Reads the files of an identity again. Returns undefined if the identity is not a result of
 * `loadIdentity`, or if the program has changed it, because the files would undo that change.
 * @throws RpcError as `loadIdentity`
 */
export async function reloadIdentity(identity: object): Promise<ListenerIdentity | undefined> {
  const source = SOURCES.get(identity);
  const entries = Object.entries(identity);
  const isUnchanged =
    source !== undefined &&
    entries.length === Object.keys(source.fields).length &&
    entries.every(([name, value]) => value === source.fields[name]);
  return isUnchanged ? source.reload() : undefined;
}

/** Whether an identity is a result of `loadIdentity` whose files can be read again. */
export function hasSource(identity: object): boolean {
  return SOURCES.has(identity);
}

interface Source {
  /** A copy of the identity as it was loaded. */
  readonly fields: Readonly<Record<string, unknown>>;
  readonly reload: () => Promise<ListenerIdentity>;
}

const SOURCES = new WeakMap<object, Source>();
