/** @import { NodeOverview } from '../monitoring/overview.ts' */
import { agoText } from './figures.js';

/**
 * The state of a node as the page shows it: one that should answer and does not is `silent`, and
 * one with a {@link troubleOf} is `failing` or `sick`. One that only passes on the faults of the
 * nodes that it calls is `affected`.
 *
 * @param {NodeOverview} node
 */
export function stateOf(node) {
  if (node.state !== 'alive') return node.state;
  if (node.isSilent) return 'silent';
  const trouble = troubleOf(node);
  if (trouble !== undefined) return trouble === 'failing' ? 'failing' : 'sick';
  return node.faultShare >= FAILING_SHARE ? 'affected' : 'alive';
}

/**
 * What is wrong with a worker although its node is alive.
 *
 * @param {NodeOverview} node
 */
export function troubleOf({ modelServer, avoidedBy, ownFaultShare }) {
  if (modelServer !== undefined && modelServer.condition !== 'ready') return modelServer.condition;
  if (ownFaultShare >= FAILING_SHARE) return 'failing';
  return avoidedBy > 0 ? 'avoided' : undefined;
}

/** @param {NodeOverview} node */
export function stateText(node) {
  const state = stateOf(node);
  if (state === 'silent') return 'no answer';
  if (state === 'failing' || state === 'affected') return state;
  if (state === 'sick') return [troubleOf(node), node.modelServer?.reason].filter(Boolean).join(': ');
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

/** The share of faults at which a node or a line is red. */
export const FAILING_SHARE = 0.05;

/**
 * What a node serves: the models of a model server, or else its services. Empty if it has none, or
 * does not say.
 *
 * @param {NodeOverview} node
 */
export function servedText({ modelServer, services = [] }) {
  return modelServer ? modelServer.models : services.join(', ');
}
