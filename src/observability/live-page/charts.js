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
  const latest = history.at(-1);
  if (latest === undefined) return nothing;
  const shown = history.find(({ atMs }) => atMs >= (pointedAtMs ?? latest.atMs)) ?? latest;
  const view = { history, nowMs: latest.atMs, shown, isPointed: pointedAtMs !== undefined, point };
  const when = pointedAtMs === undefined ? nothing : html`<small>${agoText(latest.atMs - shown.atMs)}</small>`;
  return html`
    <section class="chart">
      <h2>Calls a second ${when}</h2>
      <p><b>${countText(shown.callsPerSecond)}</b> ${unfinishedText(shown)}</p>
      ${plot(view, [{ of: (moment) => moment.callsPerSecond, kind: 'calls filled' }], { least: 1, text: countText })}
    </section>
    <section class="chart">
      <h2>Failed ${when}</h2>
      <p><b class=${shown.faultShare > 0 ? 'bad' : ''}>${shareText(shown.failedShare)}</b></p>
      ${plot(
        view,
        [
          { of: (moment) => moment.failedShare, kind: 'errors' },
          { of: (moment) => moment.faultShare, kind: 'failures filled' },
        ],
        { least: 0.01, text: shareText },
      )}
    </section>
    <section class="chart">
      <h2>Time taken ${when}</h2>
      ${
        shown.callsPerSecond === 0
          ? html`<p>${unfinishedText(shown) === '' ? 'no calls' : 'no call has ended lately'}</p>`
          : html`<p><b>${msText(shown.p50Ms)}</b> <span class="calls">p50</span> <b>${msText(shown.p99Ms)}</b> <span class="slow">p99</span></p>`
      }
      ${plot(
        view,
        [
          { of: (moment) => moment.p99Ms, kind: 'slow' },
          { of: (moment) => moment.p50Ms, kind: 'calls' },
        ],
        { least: 1, text: msText },
      )}
    </section>`;
}

/** @param {Moment} moment */
function unfinishedText({ inFlight, waitingCalls }) {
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
  const peak = Math.max(...history.flatMap((moment) => lines.map(({ of }) => of(moment))));
  const top = roundUpToNiceNumber(Math.max(least, peak));
  const xOf = (/** @type {Moment} */ { atMs }) => WIDTH - ((nowMs - atMs) / HISTORY_MS) * WIDTH;
  const yOf = (/** @type {number} */ value) => HEIGHT - (value / top) * HEIGHT;
  const onMove = (/** @type {PointerEvent} */ event) => {
    const { left, width } = /** @type {SVGElement} */ (event.currentTarget).getBoundingClientRect();
    point(nowMs - HISTORY_MS * (1 - (event.clientX - left) / width));
  };
  const paths = lines.map(({ of, kind }) => {
    const line = history
      .map(
        (moment, i) =>
          `${isGap(history[i - 1], moment) ? 'M' : 'L'}${xOf(moment).toFixed(1)} ${yOf(of(moment)).toFixed(1)}`,
      )
      .join('');
    const first = history[0];
    const area =
      kind.includes('filled') && first
        ? svg`<path class="area ${kind}" d=${`${line.replaceAll('M', 'L').replace('L', 'M')}V${HEIGHT}H${xOf(first)}Z`}></path>`
        : nothing;
    return svg`${area}<path class="line ${kind}" d=${line}></path>`;
  });
  const cursor = isPointed ? svg`<path class="cursor" d=${`M${xOf(shown)} 0V${HEIGHT}`}></path>` : nothing;
  return html`<div class="plot" aria-hidden="true">${peak === 0 ? nothing : html`<small>peak ${text(peak)}</small>`}
    <svg viewBox="0 0 ${WIDTH} ${HEIGHT}" preserveAspectRatio="none" @pointermove=${onMove} @pointerleave=${() => point(undefined)}>
      ${peak === 0 ? nothing : paths}${cursor}
    </svg></div>`;
}

/**
 * Whether data is missing between two data points, so that the line must not connect them.
 *
 * @param {Moment | undefined} before
 * @param {Moment} after
 */
function isGap(before, after) {
  return before === undefined || after.atMs - before.atMs > 5_000;
}

/**
 * Rounds up to 1, 2 or 5 times a power of ten, so that the scale of a chart seldom changes.
 *
 * @param {number} value
 */
function roundUpToNiceNumber(value) {
  const power = 10 ** Math.floor(Math.log10(value));
  return power * /** @type {number} */ ([1, 2, 5, 10].find((step) => step * power >= value * 0.999));
}

export const HISTORY_MS = 120_000;
const WIDTH = 240;
const HEIGHT = 48;
