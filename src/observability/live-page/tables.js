/** @import { MethodRate } from '../monitoring/call-figures.ts' */
/** @import { NodeOverview } from '../monitoring/overview.ts' */
import { bytesText, countText, msText, periodText, shareText, sumText, UNKNOWN } from './figures.js';
import { html, nothing } from './lit-html.js';
import { isSidecar, lacksFigures, stateOf, stateText } from './states.js';

/**
 * Renders the table of methods. A method for which a worker is avoided has a row even without
 * calls, because that worker's failures end as soon as it is avoided.
 *
 * @param {readonly MethodRate[]} served
 * @param {readonly NodeOverview[]} nodes the nodes whose calls `served` adds up
 */
export function methodTable(served, nodes) {
  const isPartial = nodes.some(lacksFigures);
  const avoidedNodes = nodes.filter(({ state, avoidedBy }) => state === 'alive' && avoidedBy > 0);
  const idleMethods = new Set(avoidedNodes.flatMap(({ avoidedMethods }) => avoidedMethods));
  for (const { method } of served) idleMethods.delete(method);
  /** @type {MethodRate[]} */
  const methods = [...served, ...[...idleMethods].map((method) => ({ ...NO_CALLS, method }))];
  const avoidedNote = (/** @type {string} */ method) => {
    const [first, ...others] = avoidedNodes.filter(({ avoidedMethods }) => avoidedMethods.includes(method));
    return (
      first && html`<p class="warn">avoided at ${others.length > 0 ? `${others.length + 1} workers` : first.label}</p>`
    );
  };
  if (methods.length === 0)
    return html`<p class="hint">${isPartial ? 'Figures are missing, so the calls are unknown.' : 'No call was served recently.'}</p>`;
  const sortedMethods = methods.sort((a, b) => a.method.localeCompare(b.method, 'en'));
  return html`<div class="scroll methods"><table>
    <thead><tr><th>Method</th><th>Calls/s</th><th>Failed</th><th class="extra">p50</th><th>p99</th><th>In flight</th><th>Period</th></tr></thead>
    <tbody>${sortedMethods.map(
      (rate) => html`<tr>
        <th scope="row">${rate.method.split(/(?=\.)/).map((part) => html`<wbr>${part}`)}${avoidedNote(rate.method)}</th><td>${sumText(rate.callsPerSecond, isPartial, countText)}</td>${failedCell(rate)}
        <td class="extra">${durationTextOf(rate, rate.p50Ms)}</td><td>${durationTextOf(rate, rate.p99Ms)}</td><td>${sumText(rate.inFlight, isPartial)}</td><td class="hint">${rate.period ? periodText(rate.period) : '–'}</td>
      </tr>`,
    )}</tbody>
  </table></div>`;
}

/**
 * Renders the table of nodes, with unhealthy nodes first. A long list is truncated and gets a
 * search field.
 *
 * @param {readonly NodeOverview[]} nodes
 * @param {{ query: string, search: (text: string) => void, select: (nodeId: string) => void }}
 * options `query` is the text to find in a node's name, services or tags
 */
export function nodeTable(nodes, { query, search, select }) {
  const matchingNodes = nodes.filter(({ nodeId, label, services = [], tags }) =>
    [nodeId, label, ...services, ...Object.entries(tags).flat()]
      .join(' ')
      .toLowerCase()
      .includes(query.trim().toLowerCase()),
  );
  const stateRankOf = (/** @type {NodeOverview} */ node) => STATE_ORDER.indexOf(stateOf(node));
  // The failure share is rounded for sorting, so that the rows do not change places every second.
  const roundedFailedShare = (/** @type {NodeOverview} */ node) => Math.round(node.failedShare ?? 0);
  const sortedNodes = [...matchingNodes].sort(
    (a, b) =>
      stateRankOf(a) - stateRankOf(b) ||
      roundedFailedShare(b) - roundedFailedShare(a) ||
      a.label.localeCompare(b.label, 'en', { numeric: true }),
  );
  const searchField =
    nodes.length > MAX_ROWS || query !== ''
      ? html`<input type="search" placeholder="Find by name, service or tag" aria-label="Find nodes by name, service or tag" .value=${query}
          @input=${(/** @type {InputEvent} */ event) => search(/** @type {HTMLInputElement} */ (event.target).value)} />`
      : nothing;
  const hiddenRowCount = matchingNodes.length - MAX_ROWS;
  return html`${searchField}<div class="scroll"><table>
      <thead><tr><th>Node</th><th class="text">State</th><th>Calls/s</th><th>Failed</th><th class="extra">p99</th><th>In flight</th><th class="extra">Busy</th><th class="extra">Memory</th></tr></thead>
      <tbody>${sortedNodes.slice(0, MAX_ROWS).map((node) => nodeRow(node, select))}</tbody>
    </table></div>
    ${periodHint(matchingNodes)}
    ${matchingNodes.length === 0 ? html`<p class="hint">No node matches “${query}”.</p>` : nothing}
    ${nodes.some(isSidecar) ? html`<p class="hint">For a model server, Busy and Memory are those of its sidecar, rpcnet expose.</p>` : nothing}
    ${hiddenRowCount > 0 ? html`<p class="hint">${hiddenRowCount.toLocaleString('en')} more. Search to see them.</p>` : nothing}`;
}

/** @param {readonly NodeOverview[]} nodes */
function periodHint(nodes) {
  const periods = nodes.flatMap(({ period, sent, methods }) =>
    period && (sent || methods.length > 0) ? [period] : [],
  );
  if (periods.length === 0) return nothing;
  const shortestMs = Math.min(...periods.map((period) => period.shortestMs));
  const longestMs = Math.max(...periods.map((period) => period.longestMs));
  return html`<p class="hint">Calls of the last ${periodText({ shortestMs, longestMs })}. A node's details have the period of each method.</p>`;
}

/**
 * @param {NodeOverview} node
 * @param {(nodeId: string) => void} select
 */
function nodeRow(node, select) {
  const { nodeId, label, modelServer, process } = node;
  const { callsPerSecond, inFlight } = node.sent ?? node;
  return html`<tr>
    <th scope="row"><button value=${nodeId} @click=${() => select(nodeId)}>${label}</button>${modelServer ? html`<span class="models">${modelServer.models}</span>` : nothing}</th>
    <td class="state ${stateOf(node)}">${stateText(node)}</td>
    <td>${callsPerSecond === undefined ? noFigureText(node) : countText(callsPerSecond)}</td>${failedCell(node)}<td class="extra">${durationTextOf(node, node.p99Ms)}</td>
    <td>${inFlight ?? noFigureText(node)}</td>
    <td class="extra">${process?.busyShare === undefined ? noFigureText(node) : shareText(process.busyShare)}</td>
    <td class="extra">${process ? bytesText(process.memoryBytes) : noFigureText(node)}</td>
  </tr>`;
}

/** @param {MethodRate | NodeOverview} rate */
function failedCell(rate) {
  const { failedShare, faultShare } = rate;
  const text = failedShare === undefined ? noFigureText(rate) : shareText(failedShare);
  return html`<td class=${faultShare > 0 ? 'bad' : ''}>${text}</td>`;
}

/**
 * @param {MethodRate | NodeOverview} rate
 * @param {number | undefined} ms
 */
function durationTextOf(rate, ms) {
  return ms === undefined ? noFigureText(rate) : msText(ms);
}

/**
 * Tells a figure that is unknown from one that does not exist, such as the latency of no calls, or
 * any figure of a node that has left.
 *
 * @param {MethodRate | NodeOverview} rate
 */
function noFigureText(rate) {
  const hasLeft = 'state' in rate && rate.state === 'left';
  return rate.callsPerSecond === undefined && !hasLeft ? UNKNOWN : '–';
}

const STATE_ORDER = ['failing', 'failed', 'suspect', 'silent', 'sick', 'affected', 'alive', 'unknown', 'left'];
const NO_CALLS = { callsPerSecond: 0, faultShare: 0, inFlight: 0, period: undefined };
const MAX_ROWS = 25;
