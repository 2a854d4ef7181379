/** @import { NodeOverview } from '../monitoring/overview.ts' */
import { agoText } from './figures.js';

/**
 * The state of a node as the page shows it: one that should answer and does not is `silent`, and one whose model server is in trouble is `sick`.
 *
 * @param {Pick<NodeOverview, 'state' | 'isSilent' | 'modelServer'>} node
 */
export function stateOf({ state, isSilent, modelServer }) {
  if (state !== 'alive') return state;
  if (isSilent) return 'silent';
  return modelServer === undefined || modelServer.condition === 'ready' ? state : 'sick';
}

/** @param {Pick<NodeOverview, 'state' | 'isSilent' | 'seenMsAgo' | 'modelServer'>} node */
export function stateText(node) {
  const state = stateOf(node);
  if (state === 'silent') return 'no answer';
  if (state === 'sick') return [node.modelServer?.condition, node.modelServer?.reason].filter(Boolean).join(': ');
  return state === 'alive' || node.seenMsAgo === undefined ? state : `${state} ${agoText(node.seenMsAgo)}`;
}

/**
 * Whether the process of a node is a sidecar, and so not the model server that the page names.
 *
 * @param {Pick<NodeOverview, 'modelServer' | 'process'>} node
 */
export function isSidecar({ modelServer, process }) {
  return modelServer?.address !== undefined && process !== undefined;
}
