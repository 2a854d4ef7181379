/**
 * Reads what the tags of a node say about the model server behind it. `src/gateways/models` sets
 * these tags.
 */

import type { Tags } from '../../gossip/swim/node-info.ts';
import { isServing, NOT_RESPONDING_TAG } from '../../pool/routing/worker.ts';
import { FAULT_TAG, MODEL_SERVICE, MODEL_TAG_PREFIX, PATH_TAG_PREFIX, SERVER_TAG } from './model-tags.ts';

/** A model server as operators see it. */
export interface ModelServerStatus {
  /** The server's `host:port`. Absent if the node runs its model itself. */
  readonly address?: string;
  /** The names of the server's first few models, or its paths if it has no models. */
  readonly models: string;
  readonly condition: 'ready' | 'not ready' | 'not responding';
  /** Why the server is not ready, if its sidecar says so. */
  readonly reason?: string;
}

export interface TaggedNode {
  readonly nodeId: string;
  readonly address: string;
  readonly tags: Tags;
}

/** Describes the model server behind a node. Returns undefined for a node that serves no models. */
export function modelServerOf(node: TaggedNode): ModelServerStatus | undefined {
  const { tags } = node;
  const address = serverAddressOf(node);
  const models = tagNamesAfterPrefix(MODEL_TAG_PREFIX, tags);
  const modelsOrPaths = models.length > 0 ? models : tagNamesAfterPrefix(PATH_TAG_PREFIX, tags);
  if (address === undefined && modelsOrPaths.length === 0) return undefined;
  const isReady = isServing(tags, MODEL_SERVICE);
  const fault = tags[FAULT_TAG];
  const moreNamesText =
    modelsOrPaths.length > MAX_SHOWN_NAMES ? ` and ${modelsOrPaths.length - MAX_SHOWN_NAMES} more` : '';
  return {
    ...(address === undefined ? {} : { address }),
    models: `${truncateText(modelsOrPaths.slice(0, MAX_SHOWN_NAMES).join(', '))}${moreNamesText}`,
    condition: isReady ? (tags[NOT_RESPONDING_TAG] === undefined ? 'ready' : 'not responding') : 'not ready',
    ...(isReady || !fault ? {} : { reason: truncateText(fault) }),
  };
}

/** Whether these are the tags of a model server, or of its sidecar, while the server is silent. */
export function isSilentModelServer(tags: Tags): boolean {
  return tags[NOT_RESPONDING_TAG] !== undefined;
}

/**
 * Returns the name under which operators see a node. A sidecar is shown as the address of its model
 * server, followed by its node id if the user has chosen one.
 */
export function labelOf(node: TaggedNode): string {
  const address = serverAddressOf(node);
  if (address === undefined) return node.nodeId;
  return node.nodeId === node.address ? address : `${address} (${node.nodeId})`;
}

/** The `host:port` of a sidecar's server. */
export function serverAddressOf({ tags }: TaggedNode): string | undefined {
  const address = tags[SERVER_TAG];
  return address ? truncateText(address) : undefined;
}

function tagNamesAfterPrefix(prefix: string, tags: Tags): readonly string[] {
  return Object.keys(tags).flatMap((key) => (key.startsWith(prefix) ? [key.slice(prefix.length)] : []));
}

function truncateText(text: string): string {
  return text.length > MAX_TEXT_LENGTH ? `${text.slice(0, MAX_TEXT_LENGTH)}…` : text;
}

const MAX_SHOWN_NAMES = 3;
const MAX_TEXT_LENGTH = 300;
