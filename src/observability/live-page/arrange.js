/*
 * Positions the boxes of the diagram "Who calls whom", as a layered graph drawing. Callers are
 * placed to the left of the nodes that they call, and the boxes of one role are kept together.
 * Lines never cross a box: a line that skips a column passes above that column.
 */

/**
 * A box in the diagram. It represents one node, all callers outside the cluster, or all nodes of a
 * role.
 *
 * @typedef {object} Box
 * @property {string} id
 * @property {string} role the heading above the box, which is the `group` of its nodes
 * @property {number} width the preferred width, which is reduced if space is short
 * @property {(width: number) => number} height
 */

/**
 * @typedef {object} Place
 * @property {number} column
 * @property {number} x
 * @property {number} y
 * @property {number} width
 * @property {number} height
 */

/**
 * The computed positions of all boxes, headings and columns.
 *
 * @typedef {object} Arrangement
 * @property {ReadonlyMap<string, Place>} places by the id of the box
 * @property {readonly { role: string, x: number, y: number, width: number }[]} labels
 * @property {readonly { left: number, right: number, over: number }[]} columns `over` is the y
 * coordinate at which lines pass above the column
 * @property {number} width exceeds the available width if boxes would otherwise be too narrow to
 * read
 * @property {number} height
 */

/**
 * Assigns each box to a column, and computes its position and size.
 *
 * @param {readonly Box[]} boxes
 * @param {readonly (readonly [from: string, to: string])[]} relations which role calls which
 * @param {{ width: number, gap: number }} space the available width, and the vertical gap between
 * boxes
 * @returns {Arrangement}
 */
export function arrange(boxes, relations, space) {
  const { gap } = space;
  const columns = columnsOf(boxes, relations);
  const preferredWidths = columns.map((roles) => Math.max(...roles.flat().map((box) => box.width)));
  const sum = preferredWidths.reduce((total, each) => total + each, 0);
  const distances = columns.length - 1;
  const minDistance = Math.min(MIN_COLUMN_DISTANCE, 0.1 * space.width);
  const scale = Math.max(MIN_SCALE, Math.min(1, (space.width - distances * minDistance) / sum));
  const width = Math.max(space.width, scale * sum + distances * minDistance);
  const widths = preferredWidths.map((each) => Math.floor(each * scale));
  const heights = columns.map((roles, column) => heightOf(roles, { width: widths[column] ?? 0, gap }));
  const tallest = Math.max(...heights);
  const free = width - widths.reduce((total, each) => total + each, 0);
  const distance = distances === 0 ? 0 : Math.min(free / distances, MAX_COLUMN_DISTANCE);
  /** @type {Map<string, Place>} */
  const places = new Map();
  /** @type {{ role: string, x: number, y: number, width: number }[]} */
  const labels = [];
  /** @type {{ left: number, right: number, over: number }[]} */
  const sides = [];
  let x = (free - distance * distances) / 2;
  for (const [column, roles] of columns.entries()) {
    const columnWidth = /** @type {number} */ (widths[column]);
    let y = SPACE_ABOVE_COLUMN + (tallest - /** @type {number} */ (heights[column])) / 2;
    sides.push({ left: x, right: x + columnWidth, over: y - SPACE_ABOVE_COLUMN / 2 });
    for (const group of roles) {
      const role = group[0]?.role ?? '';
      if (role !== '') labels.push({ role, x, y, width: columnWidth });
      y += role === '' ? 0 : LABEL_HEIGHT;
      for (const box of group) {
        const height = box.height(columnWidth);
        places.set(box.id, { column, x, y, width: columnWidth, height });
        y += height + gap;
      }
      y += GROUP_GAP - gap;
    }
    x += columnWidth + distance;
  }
  return { places, labels, columns: sides, width, height: tallest + 2 * SPACE_ABOVE_COLUMN };
}

/**
 * Returns the columns from left to right. Each column lists its boxes, grouped by role.
 *
 * @param {readonly Box[]} boxes
 * @param {readonly (readonly [string, string])[]} relations
 */
function columnsOf(boxes, relations) {
  const roles = [...new Set(boxes.map(({ role }) => role))];
  const depths = depthsOf(roles, relations);
  const used = [...new Set(depths.values())].sort((a, b) => a - b);
  return used.map((depth) =>
    roles.filter((role) => depths.get(role) === depth).map((role) => boxes.filter((box) => box.role === role)),
  );
}

/**
 * Returns the depth of each role, which is the length of the longest chain of calls that leads to
 * the role. If calls form a cycle, the call that closes the cycle is ignored.
 *
 * @param {readonly string[]} roles
 * @param {readonly (readonly [string, string])[]} relations
 */
function depthsOf(roles, relations) {
  const others = relations.filter(([from, to]) => from !== to && roles.includes(from) && roles.includes(to));
  const depths = new Map(roles.map((role) => [role, others.length === 0 ? roles.indexOf(role) : 0]));
  const visited = new Set();
  /** @type {string[]} */
  const done = [];
  /** @type {(readonly [string, string])[]} */
  const forward = [];
  const visit = (/** @type {string} */ role) => {
    visited.add(role);
    for (const relation of others.filter(([from]) => from === role)) {
      const [, to] = relation;
      if (visited.has(to) && !done.includes(to)) continue;
      forward.push(relation);
      if (!visited.has(to)) visit(to);
    }
    done.push(role);
  };
  const called = new Set(others.map(([, to]) => to));
  for (const role of [...roles.filter((each) => !called.has(each)), ...roles]) if (!visited.has(role)) visit(role);
  for (const role of done.reverse())
    for (const [from, to] of forward)
      if (from === role) depths.set(to, Math.max(depths.get(to) ?? 0, (depths.get(from) ?? 0) + 1));
  return depths;
}

/**
 * @param {readonly (readonly Box[])[]} roles
 * @param {{ width: number, gap: number }} column
 */
function heightOf(roles, { width, gap }) {
  const ofGroup = (/** @type {readonly Box[]} */ group) =>
    group.reduce((sum, box) => sum + box.height(width) + gap, -gap) + (group[0]?.role === '' ? 0 : LABEL_HEIGHT);
  return roles.reduce((sum, group) => sum + ofGroup(group) + GROUP_GAP, -GROUP_GAP);
}

/** The space above each column for the lines that skip the column, in pixels. */
const SPACE_ABOVE_COLUMN = 28;
const LABEL_HEIGHT = 24;
const GROUP_GAP = 28;
const MIN_COLUMN_DISTANCE = 90;
const MIN_SCALE = 0.5;
/** The largest distance between two columns, in pixels. Longer lines are hard to follow. */
const MAX_COLUMN_DISTANCE = 340;
