/** @import { Flow } from '../monitoring/call-flows.ts' */
/** @import { NodeOverview, Overview } from '../monitoring/overview.ts' */
import { agoText, bytesText, callsText, durationText, periodText, shareText, UNKNOWN } from './figures.js';
import { html, nothing } from './lit-html.js';
import { isSidecar, servedText, stateOf, stateText } from './states.js';
import { methodTable } from './tables.js';

/**
 * Renders the panel with the details of one node.
 *
 * @param {Overview} overview
 * @param {string} nodeId
 * @param {{ select: (nodeId: string) => void, notice: unknown }} options `select` switches to
 * another node, and an empty id closes the panel. `notice` is set while the figures are old.
 */
export function nodeDetails({ nodes, flows, isLarge }, nodeId, { select, notice }) {
  const node = nodes.find((each) => each.nodeId === nodeId);
  const labelsByNodeId = new Map(nodes.map((each) => [each.nodeId, each.label]));
  const nodeLink = (/** @type {string} */ other) =>
    html`<button value=${other} @click=${() => select(other)}>${labelsByNodeId.get(other) ?? other}</button>`;
  const label = node?.label ?? nodeId;
  const closeDetails = () => select('');
  const onKey = (/** @type {KeyboardEvent} */ event) => event.key === 'Escape' && closeDetails();
  return html`<aside class="details" aria-label=${`Details of ${label}`} tabindex="-1" @keydown=${onKey}>
    <header><h2>${label}</h2><button class="close" aria-label="Close" @click=${closeDetails}>×</button></header>
    ${notice}
    <div class=${notice ? 'stale' : ''}>${node === undefined ? html`<p class="hint">The cluster has forgotten this node.</p>` : detailsContent(node, isLarge ? [] : flows, nodeLink)}</div>
  </aside>`;
}

/**
 * @param {NodeOverview} node
 * @param {readonly Flow[]} flows
 * @param {(nodeId: string) => unknown} link a button that shows another node
 */
function detailsContent(node, flows, link) {
  const { address, tags, seenMsAgo, phi, process, nodeId } = node;
  const liveText = (/** @type {number} */ ms) => (ms === 0 ? 'it is the one that looks' : agoText(ms));
  const lastHeardText =
    seenMsAgo === undefined ? 'never' : node.isStale ? `${durationText(seenMsAgo)} ago` : liveText(seenMsAgo);
  /** @type {readonly (readonly [string, unknown])[]} */
  const detailRows = [
    ['Address', address],
    ['Last heard', phi === undefined ? lastHeardText : `${lastHeardText}, phi ${phi}`],
    ...(process === undefined
      ? []
      : /** @type {const} */ ([
          ['Running for', durationText(process.uptimeMs)],
          ['Event loop busy', process.busyShare === undefined ? UNKNOWN : shareText(process.busyShare)],
          ['Memory', bytesText(process.memoryBytes)],
          ['Clients connected', process.connections],
          ['Process', `${process.pid}, Node.js ${process.nodeVersion}`],
        ])),
  ];
  const incomingFlows = flows.filter(({ to }) => to === nodeId);
  const outgoingFlows = flows.filter(({ from }) => from === nodeId);
  return html`
    <p class="state ${stateOf(node)}">${stateText(node)}</p>
    ${node.avoidedBy > 0 ? html`<p>Avoided by ${node.avoidedBy} ${node.avoidedBy === 1 ? 'caller' : 'callers'}${node.avoidedFor.length > 0 ? '' : ', because it failed, delayed or refused calls'}.</p>` : nothing}
    ${node.avoidedFor.map(({ reason, sentence }) => html`<p><code>${reason}</code>: ${sentence}</p>`)}
    ${stateOf(node) === 'affected' ? html`<p>It passes on the failures of nodes that it calls.</p>` : nothing}
    <p class="tags">${Object.entries(tags).map(([key, value]) => html`<span>${key}=${value}</span>`)}</p>
    ${servedText(node) ? html`<p class="serves">Serves ${servedText(node)}</p>` : nothing}
    ${isSidecar(node) ? html`<h3>Its sidecar, rpcnet expose</h3>` : nothing}
    <dl>${detailRows.map(([name, value]) => html`<div><dt>${name}</dt><dd>${value}</dd></div>`)}</dl>
    ${callList(
      'Called by',
      incomingFlows.map((flow) => ({ ...flow, other: flow.from })),
      link,
    )}
    ${callList(
      'Calls',
      outgoingFlows.map((flow) => ({ ...flow, other: flow.to })),
      link,
    )}
    <h3>Methods</h3>${methodTable(node.methods, [node])}`;
}

/**
 * @param {string} title
 * @param {readonly (Flow & { other: string })[]} flows
 * @param {(nodeId: string) => unknown} link
 */
function callList(title, flows, link) {
  if (flows.length === 0) return nothing;
  const sortedFlows = [...flows].sort((a, b) => b.callsPerSecond - a.callsPerSecond);
  return html`<h3>${title}</h3><ul>${sortedFlows.map(
    ({ other, failedShare, faultShare, period, ...calls }) => html`<li>
      ${other === '' ? 'Clients' : link(other)}
      <span>${callsText(calls)}${failedShare > 0 ? html`, <span class=${faultShare > 0 ? 'bad' : ''}>${shareText(failedShare)} failed</span>` : nothing}${period && html` <span class="hint">(last ${periodText(period)})</span>`}</span>
    </li>`,
  )}</ul>`;
}
