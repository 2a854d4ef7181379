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
 * @property {boolean} [isPast] whether the called box has failed or left since these calls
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
    const [fromPlace, toPlace] = [places.get(flow.from), places.get(flow.to)];
    if (fromPlace === undefined || toPlace === undefined) return [];
    const thickness = Math.max(MIN_THICKNESS, callsOf(flow) * thicknessOfOne);
    return [
      {
        flow,
        from: fromPlace,
        to: toPlace,
        thickness,
        start: middleYOf(fromPlace),
        end: middleYOf(toPlace),
        passed: arrangement.columns.map(({ over }) => over),
      },
    ];
  });
  /** @type {Map<string, { other: Place, thickness: number, place: (y: number) => void }[]>} */
  const lineEndsBySide = new Map();
  for (const line of lines) {
    const { flow, from, to, thickness } = line;
    const isBackward = to.column < from.column;
    addToList(lineEndsBySide, `${flow.from} ${isBackward ? 'left' : 'right'}`, {
      other: to,
      thickness,
      place: (y) => (line.start += y),
    });
    for (let column = Math.min(from.column, to.column) + 1; column < Math.max(from.column, to.column); column++)
      addToList(lineEndsBySide, `over ${column}`, {
        other: from,
        thickness,
        place: (y) => (line.passed[column] = y + (line.passed[column] ?? 0)),
      });
    addToList(lineEndsBySide, `${flow.to} ${isBackward || to.column === from.column ? 'right' : 'left'}`, {
      other: from,
      thickness,
      place: (y) => (line.end += y),
    });
  }
  for (const lineEnds of lineEndsBySide.values()) {
    lineEnds.sort((a, b) => middleYOf(a.other) - middleYOf(b.other));
    let y = -lineEnds.reduce((sum, { thickness }) => sum + thickness, 0) / 2;
    for (const { thickness, place } of lineEnds) {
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
  const callsBySide = new Map();
  for (const flow of flows)
    for (const sideKey of [`${flow.from} out`, `${flow.to} in`])
      callsBySide.set(sideKey, (callsBySide.get(sideKey) ?? 0) + callsOf(flow));
  return Math.max(0, ...callsBySide.values());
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
    const bulgeWidth = 30 + 0.2 * Math.abs(end - start);
    addCurve(points, [x, start, x + bulgeWidth, start, x + bulgeWidth, end, x, end]);
    return Float32Array.from(points);
  }
  const columnStep = Math.sign(to.column - from.column);
  const nearEdgeOf = (/** @type {{ left: number, right: number }} */ column) =>
    columnStep > 0 ? column.left : column.right;
  const farEdgeOf = (/** @type {{ left: number, right: number }} */ column) =>
    columnStep > 0 ? column.right : column.left;
  let [x, y] = [columnStep > 0 ? from.x + from.width : from.x, start];
  for (let column = from.column + columnStep; column !== to.column; column += columnStep) {
    const columnEdges = columns[column];
    const passingY = passed[column];
    if (columnEdges === undefined || passingY === undefined) break;
    addCurve(points, horizontalCurve([x, y], [nearEdgeOf(columnEdges), passingY]));
    [x, y] = [farEdgeOf(columnEdges), passingY];
  }
  addCurve(points, horizontalCurve([x, y], [columnStep > 0 ? to.x : to.x + to.width, end]));
  return Float32Array.from(points);
}

/**
 * Returns the control points of a Bézier curve that is horizontal at both ends.
 *
 * @param {readonly [number, number]} from
 * @param {readonly [number, number]} to
 */
function horizontalCurve([x, y], [toX, toY]) {
  const middleX = (x + toX) / 2;
  return [x, y, middleX, y, middleX, toY, toX, toY];
}

/**
 * Adds points on a cubic Bézier curve.
 *
 * @param {number[]} points
 * @param {readonly number[]} curve
 */
function addCurve(points, [ax = 0, ay = 0, bx = 0, by = 0, cx = 0, cy = 0, dx = 0, dy = 0]) {
  for (let i = 0; i <= CURVE_SEGMENTS; i++) {
    const progress = i / CURVE_SEGMENTS;
    const remainder = 1 - progress;
    const [weightA, weightB, weightC, weightD] = [
      remainder ** 3,
      3 * remainder * remainder * progress,
      3 * remainder * progress * progress,
      progress ** 3,
    ];
    points.push(
      weightA * ax + weightB * bx + weightC * cx + weightD * dx,
      weightA * ay + weightB * by + weightC * cy + weightD * dy,
    );
  }
}

/** @param {Place} place */
function middleYOf({ y, height }) {
  return y + height / 2;
}

/**
 * @template T
 * @param {Map<string, T[]>} lists
 * @param {string} key
 * @param {T} item
 */
function addToList(lists, key, item) {
  const list = lists.get(key) ?? [];
  lists.set(key, list);
  list.push(item);
}

const MIN_THICKNESS = 1.5;
const CURVE_SEGMENTS = 24;
