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
 * The line that represents the calls between two boxes. `points` holds alternating x and y
 * coordinates.
 *
 * @typedef {Calls & { thickness: number, points: Float32Array }} Route
 */

/**
 * Computes the path of each line. A line's thickness is proportional to its number of calls. Lines
 * that meet the same side of a box are stacked, so that they do not overlap there.
 *
 * @param {readonly Calls[]} flows
 * @param {Arrangement} arrangement
 * @param {number} thicknessOfOne the thickness in pixels that one call adds to a line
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
 * Returns the number of calls that are active during one second. Calls in flight are included,
 * because a stream may run for a long time without ending.
 *
 * @param {Pick<Calls, 'callsPerSecond' | 'inFlight'>} flow
 */
export function callsOf({ callsPerSecond, inFlight }) {
  return callsPerSecond + inFlight;
}

/**
 * Returns the largest number of calls that enter or leave any one box. The lines for those calls
 * must fit into the box's height together.
 *
 * @param {readonly Calls[]} flows
 */
export function maxCallsAtOneSide(flows) {
  /** @type {Map<string, number>} */
  const sums = new Map();
  for (const flow of flows)
    for (const end of [`${flow.from} out`, `${flow.to} in`]) sums.set(end, (sums.get(end) ?? 0) + callsOf(flow));
  return Math.max(0, ...sums.values());
}

/**
 * Returns the points of one line, as alternating x and y coordinates.
 *
 * @param {{ from: Place, to: Place, start: number, end: number, passed: readonly number[] }} line
 * `passed` holds the y coordinate at which the line passes above each column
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
    addCurve(points, horizontalCurve([x, y], [near(sides), over]));
    [x, y] = [far(sides), over];
  }
  addCurve(points, horizontalCurve([x, y], [step > 0 ? to.x : to.x + to.width, end]));
  return Float32Array.from(points);
}

/**
 * Returns the control points of a Bézier curve that is horizontal at both ends.
 *
 * @param {readonly [number, number]} from
 * @param {readonly [number, number]} to
 */
function horizontalCurve([x, y], [toX, toY]) {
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
  for (let i = 0; i <= CURVE_SEGMENTS; i++) {
    const t = i / CURVE_SEGMENTS;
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
const CURVE_SEGMENTS = 24;
