/** @import { Rate } from '../monitoring/call-rates.ts' */
import { agoText, countText, msText, shareText, waitingText } from './figures.js';
import { html, nothing, svg } from './lit-html.js';

/**
 * One data point of the charts: the rate of the calls that enter the cluster at one moment.
 *
 * @typedef {Rate & { faultShare: number, atMs: number, waitingCalls: number }} Moment
 */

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
  return html`
    <section class="chart">
      <h2>Calls a second ${ageLabel}</h2>
      <p><b>${countText(shownMoment.callsPerSecond)}</b> ${unfinishedCallsText(shownMoment)}</p>
      ${plot(chartView, [{ of: (moment) => moment.callsPerSecond, kind: 'calls filled' }], { least: 1, text: countText })}
    </section>
    <section class="chart">
      <h2>Failed ${ageLabel}</h2>
      <p><b class=${shownMoment.faultShare > 0 ? 'bad' : ''}>${shareText(shownMoment.failedShare)}</b></p>
      ${plot(
        chartView,
        [
          { of: (moment) => moment.failedShare, kind: 'errors' },
          { of: (moment) => moment.faultShare, kind: 'failures filled' },
        ],
        { least: 0.01, text: shareText },
      )}
    </section>
    <section class="chart">
      <h2>Time taken ${ageLabel}</h2>
      ${
        shownMoment.callsPerSecond === 0 || (shownMoment.p99Ms === 0 && shownMoment.faultShare === 1)
          ? html`<p>${shownMoment.callsPerSecond === 0 && unfinishedCallsText(shownMoment) === '' ? 'no calls' : 'no call was served recently'}</p>`
          : html`<p><b>${msText(shownMoment.p50Ms)}</b> <span class="calls">p50</span> <b>${msText(shownMoment.p99Ms)}</b> <span class="slow">p99</span></p>`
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
 * @param {readonly { of: (moment: Moment) => number, kind: string }[]} lines
 * @param {{ least: number, text: (value: number) => string }} scale `least` is the smallest value
 * that the top of the y axis may have
 */
function plot({ history, nowMs, shown, isPointed, point }, lines, { least, text }) {
  const peakValue = Math.max(...history.flatMap((moment) => lines.map(({ of }) => of(moment))));
  const axisMax = roundUpToNiceNumber(Math.max(least, peakValue));
  const xOf = (/** @type {Moment} */ { atMs }) => CHART_WIDTH - ((nowMs - atMs) / HISTORY_MS) * CHART_WIDTH;
  const yOf = (/** @type {number} */ value) => CHART_HEIGHT - (value / axisMax) * CHART_HEIGHT;
  const onMove = (/** @type {PointerEvent} */ event) => {
    const { left, width } = /** @type {SVGElement} */ (event.currentTarget).getBoundingClientRect();
    point(nowMs - HISTORY_MS * (1 - (event.clientX - left) / width));
  };
  const paths = lines.map(({ of, kind }) => {
    const linePath = history
      .map(
        (moment, i) =>
          `${isTimeGap(history[i - 1], moment) ? 'M' : 'L'}${xOf(moment).toFixed(1)} ${yOf(of(moment)).toFixed(1)}`,
      )
      .join('');
    const firstMoment = history[0];
    const filledArea =
      kind.includes('filled') && firstMoment
        ? svg`<path class="area ${kind}" d=${`${linePath.replaceAll('M', 'L').replace('L', 'M')}V${CHART_HEIGHT}H${xOf(firstMoment)}Z`}></path>`
        : nothing;
    return svg`${filledArea}<path class="line ${kind}" d=${linePath}></path>`;
  });
  const cursor = isPointed ? svg`<path class="cursor" d=${`M${xOf(shown)} 0V${CHART_HEIGHT}`}></path>` : nothing;
  return html`<div class="plot" aria-hidden="true">${peakValue === 0 ? nothing : html`<small>peak ${text(peakValue)}</small>`}
    <svg viewBox="0 0 ${CHART_WIDTH} ${CHART_HEIGHT}" preserveAspectRatio="none" @pointermove=${onMove} @pointerleave=${() => point(undefined)}>
      ${peakValue === 0 ? nothing : paths}${cursor}
    </svg></div>`;
}

/**
 * Whether data is missing between two data points, so that the line must not connect them.
 *
 * @param {Moment | undefined} before
 * @param {Moment} after
 */
function isTimeGap(before, after) {
  return before === undefined || after.atMs - before.atMs > 5_000;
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

export const HISTORY_MS = 120_000;
const CHART_WIDTH = 240;
const CHART_HEIGHT = 48;
