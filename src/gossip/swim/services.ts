/**
 * A node announces the names of its services in a reserved tag, so that the names spread with its
 * other tags. A second reserved tag says that the node is closing. Applications never see these
 * tags, and get `NodeInfo.services` instead.
 */
import type { NodeInfo, Tags } from './node-info.ts';
import { MAX_TAG_BYTES, MAX_TAGS, tagBytes } from './tags.ts';

/**
 * Returns the tags to announce, with the service names added as the reserved tag. The names are
 * left out if the application's own tags leave no space for them.
 */
export function withServices(tags: Tags, services: readonly string[] | undefined): Tags {
  if (services === undefined) return tags;
  const { [SERVICES_TAG]: _, ...ownTags } = tags;
  const tagsWithServices = { ...ownTags, [SERVICES_TAG]: JSON.stringify(services.toSorted()) };
  return fitsLimits(tagsWithServices) ? tagsWithServices : ownTags;
}

/**
 * Returns the tags to announce, with the reserved tag of a closing node if `isClosing` is true, and
 * otherwise without it. That tag is left out if the other tags leave no space for it.
 */
export function withClosing(tags: Tags, isClosing: boolean): Tags {
  const { [CLOSING_TAG]: _, ...otherTags } = tags;
  if (!isClosing) return otherTags;
  const closingTags = { ...otherTags, [CLOSING_TAG]: '1' };
  return fitsLimits(closingTags) ? closingTags : otherTags;
}

/** Whether announced tags say that their node is handing its keys over, and will then leave. */
export function announcesClosing(tags: Tags): boolean {
  return tags[CLOSING_TAG] !== undefined;
}

/**
 * Separates the service names from announced tags, reversing {@link withServices} and
 * {@link withClosing}. The result is cached, so the same `tags` object yields the same `tags` and
 * `services` objects. A malformed list of names is treated as absent.
 */
export function splitServices(tags: Tags): Pick<NodeInfo, 'tags' | 'services'> {
  if (tags[SERVICES_TAG] === undefined && !announcesClosing(tags)) return { tags };
  let tagsAndServices = SPLIT_TAGS_CACHE.get(tags);
  if (tagsAndServices === undefined) {
    const { [SERVICES_TAG]: text = '', [CLOSING_TAG]: _, ...ownTags } = tags;
    const services = parseServiceNames(text);
    tagsAndServices = services === undefined ? { tags: ownTags } : { tags: ownTags, services };
    SPLIT_TAGS_CACHE.set(tags, tagsAndServices);
  }
  return tagsAndServices;
}

/** Whether two nodes announce the same services, or both announce none. */
export function hasSameServices(a: Pick<NodeInfo, 'services'>, b: Pick<NodeInfo, 'services'>): boolean {
  return a.services === b.services || JSON.stringify(a.services) === JSON.stringify(b.services);
}

function fitsLimits(tags: Tags): boolean {
  return Object.keys(tags).length <= MAX_TAGS && tagBytes(tags) <= MAX_TAG_BYTES;
}

function parseServiceNames(text: string): readonly string[] | undefined {
  try {
    const names: unknown = JSON.parse(text);
    return Array.isArray(names) && names.every((name) => typeof name === 'string') ? names : undefined;
  } catch {
    // The list is not valid JSON, so the node is treated like one that does not announce its
    // services.
    return undefined;
  }
}

const SERVICES_TAG = 'rpcnet.services';
const CLOSING_TAG = 'rpcnet.closing';
const SPLIT_TAGS_CACHE = new WeakMap<Tags, Pick<NodeInfo, 'tags' | 'services'>>();
