/**
 * A node's services travel as one of its tags, so that released nodes pass them on without knowing
 * them. Programs never see that tag: they get `NodeInfo.services` instead.
 */
import type { NodeInfo, Tags } from './node-info.ts';
import { MAX_TAG_BYTES, MAX_TAGS, tagBytes } from './tags.ts';

/**
 * Returns the tags as they travel. The services are left out if the program's own tags leave no
 * space for them.
 */
export function withServices(tags: Tags, services: readonly string[] | undefined): Tags {
  if (services === undefined) return tags;
  const { [SERVICES_TAG]: _, ...own } = tags;
  const all = { ...own, [SERVICES_TAG]: JSON.stringify(services.toSorted()) };
  return Object.keys(all).length <= MAX_TAGS && tagBytes(all) <= MAX_TAG_BYTES ? all : own;
}

/**
 * The reverse of {@link withServices}. Returns the same objects for the same `tags`. A list that
 * cannot be read counts as none.
 */
export function splitServices(tags: Tags): Pick<NodeInfo, 'tags' | 'services'> {
  if (tags[SERVICES_TAG] === undefined) return { tags };
  let parts = PARTS.get(tags);
  if (parts === undefined) {
    const { [SERVICES_TAG]: text = '', ...own } = tags;
    const services = parseNames(text);
    parts = services === undefined ? { tags: own } : { tags: own, services };
    PARTS.set(tags, parts);
  }
  return parts;
}

/** Whether two nodes announce the same services, or both announce none. */
export function hasSameServices(a: Pick<NodeInfo, 'services'>, b: Pick<NodeInfo, 'services'>): boolean {
  return a.services === b.services || JSON.stringify(a.services) === JSON.stringify(b.services);
}

function parseNames(text: string): readonly string[] | undefined {
  try {
    const names: unknown = JSON.parse(text);
    return Array.isArray(names) && names.every((name) => typeof name === 'string') ? names : undefined;
  } catch {
    // The node is then tried like one that announces nothing.
    return undefined;
  }
}

const SERVICES_TAG = 'rpcnet.services';
const PARTS = new WeakMap<Tags, Pick<NodeInfo, 'tags' | 'services'>>();
