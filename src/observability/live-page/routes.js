/** @import { Arrangement, Place } from './arrange.js' */

/**
 * Calls from one box to another.
 *
 * @typedef {object} Calls
 * @property {string} from
 * @property {string} to
 * @property {number} callsPerSecond
 * @property {number} inFlight
 * @property {number} faultShare
 */

/**
 * The line for them.
 *
 * @typedef {Calls & { thickness: number, points: Float32Array }} Route `points`: x and y in turns
 */

/**
 * Finds a way for each line. Lines are as thick as their calls are many, and lie beside each other
 * where they meet a box.
 *
 * @param {readonly Calls[]} flows
 * @param {Arrangement} arrangement
 * @param {number} thicknessOfOne for one call
 * @returns {readonly Route[]}
 */
export function routesOf(flows, arrangement, thicknessOfOne) {
  const { places } = arrangement;
  const lines = flows.flatMap((flow) => {
    const [from, to] = [places.get(flow.from), places.get(flow.to)];
    if (from === undefined || to === undefined) return [];
    const thickness = Math.max(MIN_THICKNESS, callsOf(flow) * thicknessOfOne);
    return [
      {
        flow,
        from,
        to,
        thickness,
        start: middleOf(from),
        end: middleOf(to),
        passed: arrangement.columns.map(({ over }) => over),
      },
    ];
  });
  /** @type {Map<string, { other: Place, thickness: number, place: (y: number) => void }[]>} */
  const sides = new Map();
  for (const line of lines) {
    const { flow, from, to, thickness } = line;
    const isBack = to.column < from.column;
    add(sides, `${flow.from} ${isBack ? 'left' : 'right'}`, { other: to, thickness, place: (y) => (line.start += y) });
    for (let column = Math.min(from.column, to.column) + 1; column < Math.max(from.column, to.column); column++)
      add(sides, `over ${column}`, {
        other: from,
        thickness,
        place: (y) => (line.passed[column] = y + (line.passed[column] ?? 0)),
      });
    add(sides, `${flow.to} ${isBack || to.column === from.column ? 'right' : 'left'}`, {
      other: from,
      thickness,
      place: (y) => (line.end += y),
    });
  }
  for (const ends of sides.values()) {
    ends.sort((a, b) => middleOf(a.other) - middleOf(b.other));
    let y = -ends.reduce((sum, { thickness }) => sum + thickness, 0) / 2;
    for (const { thickness, place } of ends) {
      place(y + thickness / 2);
      y += thickness;
    }
  }
  return lines.map(({ flow, thickness, ...line }) => ({ ...flow, thickness, points: pointsOf(line, arrangement) }));
}

/**
 * How many calls go on within a second. A stream may last longer than that.
 *
 * @param {Pick<Calls, 'callsPerSecond' | 'inFlight'>} flow
 */
export function callsOf({ callsPerSecond, inFlight }) {
  return callsPerSecond + inFlight;
}

/**
 * The most calls that meet at one side of a box: they share its height.
 *
 * @param {readonly Calls[]} flows
 */
export function mostAtOneSide(flows) {
  /** @type {Map<string, number>} */
  const sums = new Map();
  for (const flow of flows)
    for (const end of [`${flow.from} out`, `${flow.to} in`]) sums.set(end, (sums.get(end) ?? 0) + callsOf(flow));
  return Math.max(0, ...sums.values());
}

/**
 * @param {{ from: Place, to: Place, start: number, end: number, passed: readonly number[] }} line
 * `passed`: the height at which it passes each column
 * @param {Arrangement} arrangement
 */
function pointsOf({ from, to, start, end, passed }, { columns }) {
  /** @type {number[]} */
  const points = [];
  if (from.column === to.column) {
    const x = from.x + from.width;
    const bulge = 30 + 0.2 * Math.abs(end - start);
    addCurve(points, [x, start, x + bulge, start, x + bulge, end, x, end]);
    return Float32Array.from(points);
  }
  const step = Math.sign(to.column - from.column);
  const near = (/** @type {{ left: number, right: number }} */ column) => (step > 0 ? column.left : column.right);
  const far = (/** @type {{ left: number, right: number }} */ column) => (step > 0 ? column.right : column.left);
  let [x, y] = [step > 0 ? from.x + from.width : from.x, start];
  for (let column = from.column + step; column !== to.column; column += step) {
    const sides = columns[column];
    const over = passed[column];
    if (sides === undefined || over === undefined) break;
    addCurve(points, sweep([x, y], [near(sides), over]));
    [x, y] = [far(sides), over];
  }
  addCurve(points, sweep([x, y], [step > 0 ? to.x : to.x + to.width, end]));
  return Float32Array.from(points);
}

/**
 * A curve that begins and ends level.
 *
 * @param {readonly [number, number]} from
 * @param {readonly [number, number]} to
 */
function sweep([x, y], [toX, toY]) {
  const middle = (x + toX) / 2;
  return [x, y, middle, y, middle, toY, toX, toY];
}

/**
 * Adds points on a cubic Bézier curve.
 *
 * @param {number[]} points
 * @param {readonly number[]} curve
 */
function addCurve(points, [ax = 0, ay = 0, bx = 0, by = 0, cx = 0, cy = 0, dx = 0, dy = 0]) {
  for (let i = 0; i <= STEPS; i++) {
    const t = i / STEPS;
    const u = 1 - t;
    const [a, b, c, d] = [u ** 3, 3 * u * u * t, 3 * u * t * t, t ** 3];
    points.push(a * ax + b * bx + c * cx + d * dx, a * ay + b * by + c * cy + d * dy);
  }
}

/** @param {Place} place */
function middleOf({ y, height }) {
  return y + height / 2;
}

/**
 * @template T
 * @param {Map<string, T[]>} lists
 * @param {string} key
 * @param {T} item
 */
function add(lists, key, item) {
  const list = lists.get(key) ?? [];
  lists.set(key, list);
  list.push(item);
}

const MIN_THICKNESS = 1.5;
const STEPS = 24;
