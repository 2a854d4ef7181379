/** @import { Overview } from '../monitoring/overview.ts' */
import { agoText, countText, msText, periodText, shareText, sumText, UNKNOWN, waitingText } from './figures.js';
import { html, nothing, svg } from './lit-html.js';

/**
 * One data point of the charts: the rate of the calls that enter the cluster at one moment.
 *
 * @typedef {Overview['total'] & Pick<Overview, 'atMs' | 'waitingCalls' | 'isPartial'>} Moment
 */

/**
 * @param {Overview} overview
 * @returns {Moment}
 */
export function momentOf({ total, atMs, waitingCalls, isPartial }) {
  const { callsPerSecond, ...others } = total;
  // The nodes whose figures are missing may have calls, although the others have none.
  const isUnknown = isPartial && callsPerSecond === 0;
  return { ...(isUnknown ? others : total), atMs, waitingCalls, isPartial };
}

/**
 * Returns the data point for a time at which the page has no contact with the cluster.
 *
 * @param {number} atMs
 * @returns {Moment}
 */
export function unknownMoment(atMs) {
  return { atMs, inFlight: 0, waitingCalls: 0, faultShare: 0, isPartial: true, period: undefined };
}

/**
 * Appends a data point, and drops those that have left the charts.
 *
 * @param {readonly Moment[]} history
 * @param {Moment} moment
 */
export function withMoment(history, moment) {
  return [...history, moment].filter(({ atMs }) => atMs > moment.atMs - HISTORY_MS);
}

/**
 * Renders the charts of the last two minutes: calls per second, failures and latency.
 *
 * @param {readonly Moment[]} history the data points, oldest first
 * @param {number | undefined} pointedAtMs the time under the mouse pointer
 * @param {(atMs: number | undefined) => void} point called when the pointer moves to another time
 */
export function charts(history, pointedAtMs, point) {
  const latestMoment = history.at(-1);
  if (latestMoment === undefined) return nothing;
  const shownMoment = history.find(({ atMs }) => atMs >= (pointedAtMs ?? latestMoment.atMs)) ?? latestMoment;
  const chartView = {
    history,
    nowMs: latestMoment.atMs,
    shown: shownMoment,
    isPointed: pointedAtMs !== undefined,
    point,
  };
  const ageLabel =
    pointedAtMs === undefined ? nothing : html`<small>${agoText(latestMoment.atMs - shownMoment.atMs)}</small>`;
  const { callsPerSecond, failedShare, p50Ms, p99Ms, period } = shownMoment;
  const periodNote =
    callsPerSecond === undefined ? nothing : html`<span class="hint">in the last ${periodText(period)}</span>`;
  const noFigure =
    callsPerSecond === undefined
      ? html`<p><b>${UNKNOWN}</b></p>`
      : html`<p>${noCallsText(shownMoment)} ${periodNote}</p>`;
  const failedClass = shownMoment.faultShare > 0 ? 'bad' : '';
  return html`
    <section class="chart">
      <h2>Calls a second ${ageLabel}</h2>
      <p><b>${sumText(callsPerSecond, shownMoment.isPartial, countText)}</b> ${periodNote}</p>
      <p class="unfinished">${unfinishedCallsText(shownMoment)}</p>
      ${plot(chartView, [{ of: (moment) => moment.callsPerSecond, kind: 'calls filled' }], { least: 1, text: countText })}
    </section>
    <section class="chart">
      <h2>Failed ${ageLabel}</h2>
      ${failedShare === undefined ? noFigure : html`<p><b class=${failedClass}>${shareText(failedShare)}</b> ${periodNote}</p>`}
      ${plot(
        chartView,
        [
          { of: (moment) => moment.failedShare, kind: 'errors' },
          {
            of: (moment) => (moment.failedShare === undefined ? undefined : moment.faultShare),
            kind: 'failures filled',
          },
        ],
        { least: 0.01, text: shareText },
      )}
    </section>
    <section class="chart">
      <h2>Time taken ${pointedAtMs === undefined && p50Ms !== undefined ? html`<small>last ${periodText(period)}</small>` : ageLabel}</h2>
      ${
        p50Ms === undefined || p99Ms === undefined
          ? noFigure
          : html`<p><b>${msText(p50Ms)}</b> <span class="calls">p50</span> <b>${msText(p99Ms)}</b> <span class="slow">p99</span></p>`
      }
      ${plot(
        chartView,
        [
          { of: (moment) => moment.p99Ms, kind: 'slow' },
          { of: (moment) => moment.p50Ms, kind: 'calls' },
        ],
        { least: 1, text: msText },
      )}
    </section>`;
}

/** @param {Moment} moment */
function noCallsText(moment) {
  return moment.callsPerSecond === 0 && unfinishedCallsText(moment) === '' ? 'no calls' : 'no call was served';
}

/** @param {Moment} moment */
function unfinishedCallsText({ inFlight, waitingCalls }) {
  return [
    ...(inFlight > 0 ? [`${inFlight.toLocaleString('en')} in flight`] : []),
    ...(waitingCalls > 0 ? [waitingText(waitingCalls)] : []),
  ].join(', ');
}

/**
 * Renders one chart as SVG.
 *
 * @param {{ history: readonly Moment[], nowMs: number, shown: Moment, isPointed: boolean, point:
 * (atMs: number | undefined) => void }} view
 * @param {readonly { of: (moment: Moment) => number | undefined, kind: string }[]} lines
 * @param {{ least: number, text: (value: number) => string }} scale `least` is the smallest value
 * that the top of the y axis may have
 */
function plot({ history, nowMs, shown, isPointed, point }, lines, { least, text }) {
  const peakValue = Math.max(...history.flatMap((moment) => lines.map(({ of }) => of(moment) ?? 0)));
  const axisMax = roundUpToNiceNumber(Math.max(least, peakValue));
  const xOf = (/** @type {Moment} */ { atMs }) => CHART_WIDTH - ((nowMs - atMs) / HISTORY_MS) * CHART_WIDTH;
  const yOf = (/** @type {number} */ value) => CHART_HEIGHT - (value / axisMax) * CHART_HEIGHT;
  const onMove = (/** @type {PointerEvent} */ event) => {
    const { left, width } = /** @type {SVGElement} */ (event.currentTarget).getBoundingClientRect();
    point(nowMs - HISTORY_MS * (1 - (event.clientX - left) / width));
  };
  const paths = lines.map(({ of, kind }) => {
    const segments = segmentsOf(history, of).map((moments) => ({
      startX: xOf(moments[0] ?? shown).toFixed(1),
      // `h0` makes a segment of a single point visible.
      path: `M${moments.map((moment) => `${xOf(moment).toFixed(1)} ${yOf(of(moment) ?? 0).toFixed(1)}`).join('L')}h0`,
    }));
    const linePath = segments.map(({ path }) => path).join('');
    const areaPath = segments.map(({ path, startX }) => `${path}V${CHART_HEIGHT}H${startX}Z`).join('');
    const filledArea = kind.includes('filled') ? svg`<path class="area ${kind}" d=${areaPath}></path>` : nothing;
    return svg`${filledArea}<path class="line ${kind}" d=${linePath}></path>`;
  });
  const cursor = isPointed ? svg`<path class="cursor" d=${`M${xOf(shown)} 0V${CHART_HEIGHT}`}></path>` : nothing;
  return html`<div class="plot" aria-hidden="true">${peakValue === 0 ? nothing : html`<small>peak ${text(peakValue)}</small>`}
    <svg viewBox="0 0 ${CHART_WIDTH} ${CHART_HEIGHT}" preserveAspectRatio="none" @pointermove=${onMove} @pointerleave=${() => point(undefined)}>
      ${peakValue === 0 ? nothing : paths}${cursor}
    </svg></div>`;
}

/**
 * Splits a line where its value is unknown or overviews are missing, so that the chart has a gap.
 *
 * @param {readonly Moment[]} history
 * @param {(moment: Moment) => number | undefined} valueAt
 */
function segmentsOf(history, valueAt) {
  /** @type {Moment[][]} */
  const segments = [];
  for (const [index, moment] of history.entries()) {
    if (valueAt(moment) === undefined) continue;
    const before = history[index - 1];
    const isAfterGap = before === undefined || valueAt(before) === undefined || moment.atMs - before.atMs > MAX_STEP_MS;
    if (isAfterGap) segments.push([]);
    segments.at(-1)?.push(moment);
  }
  return segments;
}

/**
 * Rounds up to 1, 2 or 5 times a power of ten, so that the scale of a chart seldom changes.
 *
 * @param {number} value
 */
function roundUpToNiceNumber(value) {
  const powerOfTen = 10 ** Math.floor(Math.log10(value));
  return powerOfTen * /** @type {number} */ ([1, 2, 5, 10].find((step) => step * powerOfTen >= value * 0.999));
}

const HISTORY_MS = 120_000;
/** The longest time between two data points that a line connects. */
const MAX_STEP_MS = 3_000;
const CHART_WIDTH = 240;
const CHART_HEIGHT = 48;
