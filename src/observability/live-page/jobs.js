/** @import { Overview } from '../monitoring/overview.ts' */
import { UNKNOWN } from './figures.js';
import { html, nothing } from './lit-html.js';

/**
 * Renders the table that shows what becomes of each method's jobs.
 *
 * @param {Overview['jobs']} jobs
 */
export function jobTable(jobs) {
  if (jobs.length === 0) return nothing;
  return html`<section class="services jobs"><h2>Jobs</h2><div class="scroll"><table>
    <thead><tr>
      <th>Method</th>
      ${QUEUE_COLUMNS.map(({ label, hint }) => html`<th title=${hint}>${label}</th>`)}
      <th title="Submissions that have failed through a fault since their nodes started">${SUBMISSIONS_LABEL}</th>
    </tr></thead>
    <tbody>${jobs.map(jobRow)}</tbody>
  </table></div></section>`;
}

/** @param {Overview['jobs'][number]} jobs */
function jobRow({ method, outage, failedSubmissions, queue }) {
  return html`<tr>
    <th scope="row">${method}${outage && html`<p class="bad">${outage}</p>`}</th>
    ${QUEUE_COLUMNS.map(({ label, field, style }) => countCell(label, queue?.[field], style))}
    ${countCell(SUBMISSIONS_LABEL, failedSubmissions, 'bad')}
  </tr>`;
}

/**
 * @param {string} label
 * @param {number | undefined} count
 * @param {string} style the class of a count above 0
 */
function countCell(label, count, style) {
  return html`<td data-label=${label} class=${count ? style : ''}>${count?.toLocaleString('en') ?? UNKNOWN}</td>`;
}

const SUBMISSIONS_LABEL = 'Failed submissions';
const QUEUE_COLUMNS = /** @type {const} */ ([
  {
    field: 'waiting',
    label: 'Not started',
    style: 'warn',
    hint: "Jobs that wait for a worker, or for their tenant's turn",
  },
  { field: 'paused', label: 'Paused', style: 'warn', hint: 'Jobs that pause before their next run' },
  { field: 'running', label: 'Running', style: '', hint: 'Jobs that a runner has taken' },
  { field: 'succeededLastHour', label: 'Succeeded, 1 h', style: '', hint: 'In the last hour' },
  { field: 'failedLastHour', label: 'Failed, 1 h', style: 'bad', hint: 'In the last hour' },
  { field: 'cancelledLastHour', label: 'Cancelled, 1 h', style: '', hint: 'In the last hour' },
  { field: 'unreportedEnds', label: 'Unreported ends', style: 'warn', hint: 'Ends for which onEnd has not resolved' },
]);
