/** @import { ServiceOverview } from '../monitoring/overview.ts' */
import { countText, msText, shareText } from './figures.js';
import { html, nothing } from './lit-html.js';

/**
 * Renders the table that shows the utilization of each service. A long list is truncated, and is
 * then sorted so that services with failing calls, refused keys or waiting calls come first.
 *
 * @param {readonly ServiceOverview[]} services
 */
export function serviceTable(services) {
  if (services.length === 0) return nothing;
  const hiddenRowCount = services.length - MAX_ROWS;
  const compareByNeed = (/** @type {ServiceOverview} */ a, /** @type {ServiceOverview} */ b) =>
    (b.callerFaults?.share ?? 0) - (a.callerFaults?.share ?? 0) ||
    (b.refusingWorkers ?? 0) - (a.refusingWorkers ?? 0) ||
    b.waitingCalls - a.waitingCalls ||
    b.usedSlots - a.usedSlots;
  const shownServices = hiddenRowCount > 0 ? services.toSorted(compareByNeed).slice(0, MAX_ROWS) : services;
  const hasModels = services.some(({ isModelRow }) => isModelRow);
  const failureHeaders = html`<th title="Attempts in which a server failed">Failed runs</th><th title="Requests that failed for the client">Failed requests</th>`;
  return html`<section class="services"><h2>Services</h2><div class="scroll"><table>
    <thead><tr><th>Service</th><th class="text">Slots used</th><th>Workers</th><th>Waiting</th><th>Longest wait</th><th>First item p50</th><th>First item p99</th><th>Items/s</th>${hasModels ? failureHeaders : nothing}</tr></thead>
    <tbody>${shownServices.map((service) => serviceRow(service, hasModels))}</tbody>
  </table></div>${hiddenRowCount > 0 ? html`<p class="hint">${hiddenRowCount.toLocaleString('en')} more. rpcnet cluster stat lists them all.</p>` : nothing}</section>`;
}

/**
 * @param {ServiceOverview} service
 * @param {boolean} hasModels whether the table has columns for failures
 */
function serviceRow(service, hasModels) {
  const { name, waitingCalls, longestWaitMs, firstItemP50Ms, firstItemP99Ms, itemsPerSecond } = service;
  const { callerFaults } = service;
  const waitingClass = waitingCalls > 0 ? 'warn' : '';
  return html`<tr>
    <th scope="row">${name || '(no name)'}</th>
    <td class="slots">${slotUsage(service)}${stuckNote(service)}${callerFaults && html`, <span class="bad">${shareText(callerFaults.share)} of calls fail</span>`}</td>
    <td data-label="Workers">${service.workers.toLocaleString('en')}${refusalNote(service)}</td>
    <td data-label="Waiting" class=${waitingClass}>${waitingCalls.toLocaleString('en')}</td>
    <td data-label="Longest wait" class=${waitingClass}>${waitingCalls > 0 ? msText(longestWaitMs) : '–'}</td>
    <td data-label="First item p50">${firstItemP50Ms === undefined ? '–' : msText(firstItemP50Ms)}</td>
    <td data-label="First item p99">${firstItemP99Ms === undefined ? '–' : msText(firstItemP99Ms)}</td>
    <td data-label="Items/s">${countText(itemsPerSecond)}</td>
    ${hasModels ? [failedCell('Failed runs', service.failedShare), failedCell('Failed requests', service.failedRequestShare)] : nothing}
  </tr>`;
}

/**
 * @param {string} label
 * @param {number | undefined} share
 */
function failedCell(label, share) {
  return html`<td data-label=${label} class=${share ? 'bad' : ''}>${share === undefined ? '–' : shareText(share)}</td>`;
}

/** @param {ServiceOverview} service */
function stuckNote({ stuckHandlers }) {
  if (!stuckHandlers) return nothing;
  return html`, <span class="bad" title="Handlers that still run long after their calls have ended. The worker's log names the method.">${stuckHandlers} stuck</span>`;
}

/** @param {ServiceOverview} service */
function refusalNote({ refusingWorkers }) {
  if (!refusingWorkers) return nothing;
  return html`, <span class="bad" title="These workers reach no majority, or another worker does not release their keys. Their logs say what to do.">${refusingWorkers} refusing keys</span>`;
}

/** @param {ServiceOverview} service */
function slotUsage({ workers, usedSlots, capacity, waitingCalls }) {
  if (capacity === undefined) return html`${usedSlots} <span class="hint">of unlimited</span>`;
  if (capacity === 0)
    return html`<span class=${waitingCalls > 0 ? 'warn' : 'hint'}>${workers === 0 ? 'no worker' : 'no worker is ready'}</span>`;
  const isFull = usedSlots >= capacity;
  return html`<i class=${isFull ? 'full' : ''} .style=${`--busy: ${Math.min(100, (100 * usedSlots) / capacity)}%`}></i>
    ${usedSlots} of ${capacity}${isFull ? html`, <span class="warn">full</span>` : nothing}`;
}

const MAX_ROWS = 12;
