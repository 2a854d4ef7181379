/** Reads what the tags of a node say about the model server behind it. `src/models` sets these tags. */

import type { Tags } from '../../swim/node-info.ts';

/** A model server as operators see it. */
export interface ModelServerStatus {
  /** `host:port`. Absent if the node runs its model itself, or is a sidecar of an earlier version. */
  readonly address?: string;
  /** The names of its first few models, or its paths if it has no models. */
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

/** Returns undefined for a node that serves no models. */
export function modelServerOf(node: TaggedNode): ModelServerStatus | undefined {
  const { tags } = node;
  const address = serverAddressOf(node);
  const models = namesAfter(MODEL_ROW, tags);
  const names = models.length > 0 ? models : namesAfter(PATH_ROW, tags);
  if (address === undefined && names.length === 0) return undefined;
  const isReady = !tags.notServing?.split(',').some((service) => service === '*' || service === MODEL_SERVICE);
  const rest = names.length > SHOWN_NAMES ? ` and ${names.length - SHOWN_NAMES} more` : '';
  return {
    ...(address === undefined ? {} : { address }),
    models: `${cut(names.slice(0, SHOWN_NAMES).join(', '))}${rest}`,
    condition: isReady ? (tags.notResponding === undefined ? 'ready' : 'not responding') : 'not ready',
    ...(isReady || !tags.modelServerFault ? {} : { reason: cut(tags.modelServerFault) }),
  };
}

/** What operators call a node. A sidecar has the address of its server, and its node id too if that is a chosen name. */
export function labelOf(node: TaggedNode): string {
  const address = serverAddressOf(node);
  if (address === undefined) return node.nodeId;
  return node.nodeId === node.address ? address : `${address} (${node.nodeId})`;
}

/** The `host:port` of a sidecar's server. */
export function serverAddressOf({ tags: { modelServer } }: TaggedNode): string | undefined {
  return modelServer ? cut(modelServer) : undefined;
}

/** Whether a row of the services is that of a model or a path. Its calls are in the row of {@link MODEL_SERVICE} too. */
export function isModelRow(name: string): boolean {
  return name.startsWith(MODEL_ROW) || name.startsWith(PATH_ROW);
}

function namesAfter(prefix: string, tags: Tags): readonly string[] {
  return Object.keys(tags).flatMap((key) => (key.startsWith(prefix) ? [key.slice(prefix.length)] : []));
}

function cut(text: string): string {
  return text.length > MAX_CHARACTERS ? `${text.slice(0, MAX_CHARACTERS)}…` : text;
}

/** The service by which gateways call model servers. */
export const MODEL_SERVICE = 'ModelServer';
/** The prefix of the tag and of the row of a path. */
export const PATH_ROW = 'path:';
const MODEL_ROW = 'model:';
const SHOWN_NAMES = 3;
const MAX_CHARACTERS = 300;
