import type { ClusterStatus, NodeStatus } from '../../cluster/admin/admin-protocol.ts';
import { tagsText } from '../../cluster/admin/event-text.ts';
import { isModelRow } from '../../cluster/admin/model-tags.ts';
import type { CallRate } from '../../observability/monitoring/call-rates.ts';
import type { ServiceRate } from '../../observability/monitoring/service-rates.ts';
import { expiryNoticeMs } from '../../transports/certs/chain-end.ts';
import type { Cell, CellStyle } from '../terminal/screen.ts';

/**
 * Returns the table rows of `rpcnet cluster nodes`, starting with the header. The column for
 * services is included only if at least one node has a service.
 */
export function nodeRows(nodes: readonly NodeStatus[], seenBy: string): readonly (readonly Cell[])[] {
  const hasServices = nodes.some(({ services = [] }) => services.length > 0);
  const rows = nodes.map((node): readonly Cell[] => [
    node.nodeId,
    { text: node.state, style: STATE_STYLES[node.state] },
    node.address,
    String(node.load),
    node.nodeId === seenBy ? 'here' : node.seenMsAgo === undefined ? 'never' : `${durationText(node.seenMsAgo)} ago`,
    ...(hasServices ? [node.services?.join(',') || '-'] : []),
    tagsText(node.tags),
  ]);
  return [['NODE', 'STATE', 'ADDRESS', 'LOAD', 'SEEN', ...(hasServices ? ['SERVICES'] : []), 'TAGS'], ...rows];
}

/**
 * Returns the table of methods for `rpcnet cluster stat`, starting with the header. Rows are sorted
 * by method, and then with the busiest node first.
 */
export function rateRows(rates: readonly CallRate[]): readonly (readonly Cell[])[] {
  const sortedRates = [...rates].sort(
    (a, b) => a.method.localeCompare(b.method, 'en') || (b.callsPerSecond ?? 0) - (a.callsPerSecond ?? 0),
  );
  const rows = sortedRates.map(
    ({ method, nodeId, callsPerSecond, failedShare, p50Ms, p99Ms, inFlight }): readonly Cell[] => {
      return [
        method,
        nodeId,
        callsPerSecond?.toFixed(1) ?? '?',
        failedShareCell(failedShare),
        p50Ms === undefined ? '-' : formatMs(p50Ms),
        p99Ms === undefined ? '-' : formatMs(p99Ms),
        String(inFlight),
      ];
    },
  );
  return [['METHOD', 'NODE', 'CALLS/S', 'FAILED', 'P50', 'P99', 'IN FLIGHT'], ...rows];
}

/**
 * Returns the table of services for `rpcnet cluster stat`, starting with the header. `isPartial`
 * says that the figures of some node are missing from the sums.
 */
export function serviceRows(services: readonly ServiceRate[], isPartial = false): readonly (readonly Cell[])[] {
  const warnIf = (condition: boolean, text: string): Cell => (condition ? { text, style: 'warning' } : text);
  const hasModels = services.some(({ name }) => isModelRow(name));
  const rows = services.map((service): readonly Cell[] => {
    const { usedSlots, capacity, stuckHandlers, waitingCalls, firstItemP50Ms, firstItemP99Ms } = service;
    const usedText = sumText(usedSlots, service.unreportedWorkers !== undefined);
    const slotsText = capacity === undefined ? usedText : `${usedText} of ${capacity}`;
    const isWaitingPartial = isPartial || service.isWaitingUnknown === true;
    const longestWaitText = sumText(service.longestWaitMs, isWaitingPartial, formatMs);
    return [
      service.name || '(no name)',
      service.refusingWorkers
        ? warnIf(true, `${service.workers}, ${service.refusingWorkers} refusing keys`)
        : String(service.workers),
      stuckHandlers
        ? warnIf(true, `${slotsText}, ${stuckHandlers} stuck`)
        : warnIf(usedSlots >= (capacity ?? Number.POSITIVE_INFINITY), slotsText),
      warnIf(waitingCalls > 0, sumText(waitingCalls, isWaitingPartial)),
      waitingCalls === 0 && !isWaitingPartial ? '-' : warnIf(waitingCalls > 0, longestWaitText),
      ...[firstItemP50Ms, firstItemP99Ms].map((ms) => (ms === undefined ? '-' : formatMs(ms))),
      sumText(service.itemsPerSecond, isPartial, (rate) => rate.toFixed(1)),
      ...(hasModels ? [service.failedShare, service.failedRequestShare].map(failedShareCell) : []),
    ];
  });
  const failureHeadings = hasModels ? ['FAILED RUNS', 'FAILED REQUESTS'] : [];
  return [
    ['SERVICE', 'WORKERS', 'SLOTS', 'WAITING', 'LONGEST WAIT', 'FIRST ITEM P50', 'P99', 'ITEMS/S', ...failureHeadings],
    ...rows,
  ];
}

/** A sum that lacks some nodes is only a lower bound, and says nothing if it is 0. */
function sumText(sum: number, isPartial: boolean, format: (value: number) => string = String): string {
  if (!isPartial) return format(sum);
  return sum === 0 ? '?' : `>= ${format(sum)}`;
}

function failedShareCell(share: number | undefined): Cell {
  if (share === undefined) return '-';
  const percentText = `${(share * 100).toFixed(1)} %`;
  return share === 0 ? percentText : { text: percentText, style: 'bad' };
}

function formatMs(ms: number): string {
  return ms < 10_000 ? `${ms} ms` : `${Math.round(ms / 1_000)} s`;
}

/**
 * Returns a line with the number of nodes in each state, the quorum, and the node whose view this
 * is.
 */
export function summaryText({ nodes, hasQuorum, seenBy }: ClusterStatus): string {
  const stateCountTexts = (['alive', 'suspect', 'failed', 'left'] as const).map(
    (state) => `${countOf(nodes, state)} ${state}`,
  );
  return `${stateCountTexts.join(', ')}; ${hasQuorum ? 'quorum' : 'NO QUORUM'}, as ${seenBy} sees it`;
}

/** Counts the nodes that are in the given state. */
export function countOf(nodes: readonly NodeStatus[], state: NodeStatus['state']): number {
  return nodes.filter((node) => node.state === state).length;
}

/** A node's response to `rpcnet cluster check`, or the error if the node did not respond. */
export interface CheckedNode {
  readonly nodeId: string;
  readonly status?: ClusterStatus;
  readonly error?: string;
  /** How far the node's clock is ahead of this machine's clock, in milliseconds. */
  readonly clockAheadMs?: number;
}

/**
 * Returns one message for each problem: a node that did not respond, a certificate that expires
 * soon, or a difference from the first responding node in member states, gossip key or clock.
 */
export function problemsIn(checked: readonly CheckedNode[], now: number): readonly string[] {
  const [referenceNode] = checked.filter(({ status }) => status !== undefined);
  if (referenceNode?.status === undefined)
    return checked.map(({ nodeId, error }) => `${nodeId} did not answer: ${error}`);
  const referenceStatus = referenceNode.status;
  return checked.flatMap(({ nodeId, status, error, clockAheadMs = 0 }) => {
    if (status === undefined) return [`${nodeId} did not answer: ${error}`];
    const aheadMs = clockAheadMs - (referenceNode.clockAheadMs ?? 0);
    const { generation } = status.security;
    return [
      ...stateDisagreements(status, referenceStatus),
      ...(generation === referenceStatus.security.generation
        ? []
        : [
            `${nodeId} has gossip key ${generation}, ${referenceStatus.seenBy} has ${referenceStatus.security.generation}`,
          ]),
      ...(Math.abs(aheadMs) < MAX_CLOCK_DIFFERENCE_MS
        ? []
        : [
            `the clock of ${nodeId} is ${durationText(Math.abs(aheadMs))} ${aheadMs > 0 ? 'ahead of' : 'behind'} that of ${referenceStatus.seenBy}`,
          ]),
      ...expiryWarnings(nodeId, status, now),
    ];
  });
}

function expiryWarnings(nodeId: string, status: ClusterStatus, now: number): readonly string[] {
  const { certificateExpiresMs = Number.POSITIVE_INFINITY, certificateLifeMs, expiringAuthority } = status;
  const remainingMs = certificateExpiresMs - now;
  if (remainingMs > expiryNoticeMs(certificateLifeMs)) return [];
  const authorityPrefix =
    expiringAuthority === undefined ? '' : `the authority ${JSON.stringify(expiringAuthority)} of `;
  return [
    `${authorityPrefix}the certificate of ${nodeId} ${remainingMs < 0 ? 'has expired' : `expires in ${durationText(remainingMs)}`}`,
  ];
}

function stateDisagreements(one: ClusterStatus, reference: ClusterStatus): readonly string[] {
  const statesByNodeId = ({ nodes }: ClusterStatus): ReadonlyMap<string, string> =>
    new Map(nodes.map(({ nodeId, state }) => [nodeId, state]));
  const [nodeStates, referenceStates] = [statesByNodeId(one), statesByNodeId(reference)];
  const nodeIds = new Set([...reference.nodes, ...one.nodes].map(({ nodeId }) => nodeId));
  return [...nodeIds].flatMap((nodeId) => {
    const [nodeState, referenceState] = [nodeStates.get(nodeId) ?? 'unknown', referenceStates.get(nodeId) ?? 'unknown'];
    // Nodes forget a failed or departed member at different times, so such a difference is
    // harmless.
    if (nodeState === referenceState || (GONE_STATES.has(nodeState) && GONE_STATES.has(referenceState))) return [];
    return [`${one.seenBy} sees ${nodeId} as ${nodeState}, ${reference.seenBy} as ${referenceState}`];
  });
}

function durationText(ms: number): string {
  if (ms < 60_000) return `${(ms / 1_000).toFixed(1)} s`;
  if (ms < 2 * 3_600_000) return `${Math.round(ms / 60_000)} min`;
  return ms < 2 * 86_400_000 ? `${Math.round(ms / 3_600_000)} h` : `${Math.round(ms / 86_400_000)} days`;
}

const STATE_STYLES: Readonly<Record<NodeStatus['state'], CellStyle>> = {
  alive: 'good',
  suspect: 'warning',
  failed: 'bad',
  left: 'quiet',
};

const GONE_STATES: ReadonlySet<string> = new Set(['failed', 'left', 'unknown']);

/**
 * Larger clock differences are reported, mainly because they make logs hard to compare. The nodes
 * themselves use the wall clock only for the epoch that identifies a restarted node.
 */
const MAX_CLOCK_DIFFERENCE_MS = 1_000;
