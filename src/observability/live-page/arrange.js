/*
 * Where things stand in the picture of who calls whom. Callers are to the left of those they call,
 * and boxes of a role stand together. Lines run only through the space between boxes: one that
 * passes a column goes over it.
 */

/**
 * A node, the callers outside the cluster, or all nodes of a role.
 *
 * @typedef {object} Box
 * @property {string} id
 * @property {string} role the heading above it, which is the `group` of its nodes
 * @property {number} width where there is room for it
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
 * @typedef {object} Arrangement
 * @property {ReadonlyMap<string, Place>} places by the id of the box
 * @property {readonly { role: string, x: number, y: number, width: number }[]} labels
 * @property {readonly { left: number, right: number, over: number }[]} columns `over`: where lines
 * pass it
 * @property {number} width more than there is, when boxes would be too narrow to read
 * @property {number} height
 */

/**
 * @param {readonly Box[]} boxes
 * @param {readonly (readonly [from: string, to: string])[]} relations which role calls which
 * @param {{ width: number, gap: number }} space in all, and between boxes above each other
 * @returns {Arrangement}
 */
export function arrange(boxes, relations, space) {
  const { gap } = space;
  const columns = columnsOf(boxes, relations);
  const wanted = columns.map((roles) => Math.max(...roles.flat().map((box) => box.width)));
  const sum = wanted.reduce((total, each) => total + each, 0);
  const distances = columns.length - 1;
  const least = Math.min(MIN_SPACE, 0.1 * space.width);
  const scale = Math.max(MIN_SCALE, Math.min(1, (space.width - distances * least) / sum));
  const width = Math.max(space.width, scale * sum + distances * least);
  const widths = wanted.map((each) => Math.floor(each * scale));
  const heights = columns.map((roles, column) => heightOf(roles, { width: widths[column] ?? 0, gap }));
  const tallest = Math.max(...heights);
  const free = width - widths.reduce((total, each) => total + each, 0);
  const distance = distances === 0 ? 0 : Math.min(free / distances, MAX_SPACE);
  /** @type {Map<string, Place>} */
  const places = new Map();
  /** @type {{ role: string, x: number, y: number, width: number }[]} */
  const labels = [];
  /** @type {{ left: number, right: number, over: number }[]} */
  const sides = [];
  let x = (free - distance * distances) / 2;
  for (const [column, roles] of columns.entries()) {
    const columnWidth = /** @type {number} */ (widths[column]);
    let y = OVER + (tallest - /** @type {number} */ (heights[column])) / 2;
    sides.push({ left: x, right: x + columnWidth, over: y - OVER / 2 });
    for (const group of roles) {
      const role = group[0]?.role ?? '';
      if (role !== '') labels.push({ role, x, y, width: columnWidth });
      y += role === '' ? 0 : LABEL;
      for (const box of group) {
        const height = box.height(columnWidth);
        places.set(box.id, { column, x, y, width: columnWidth, height });
        y += height + gap;
      }
      y += GROUP_GAP - gap;
    }
    x += columnWidth + distance;
  }
  return { places, labels, columns: sides, width, height: tallest + 2 * OVER };
}

/**
 * The boxes of each column by role.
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
 * How many calls lead to each role, at most. Calls in a circle count only up to where it closes.
 *
 * @param {readonly string[]} roles
 * @param {readonly (readonly [string, string])[]} relations
 */
function depthsOf(roles, relations) {
  const others = relations.filter(([from, to]) => from !== to && roles.includes(from) && roles.includes(to));
  const depths = new Map(roles.map((role) => [role, others.length === 0 ? roles.indexOf(role) : 0]));
  const open = new Set();
  /** @type {string[]} */
  const done = [];
  /** @type {(readonly [string, string])[]} */
  const forward = [];
  const visit = (/** @type {string} */ role) => {
    open.add(role);
    for (const relation of others.filter(([from]) => from === role)) {
      const [, to] = relation;
      if (open.has(to) && !done.includes(to)) continue;
      forward.push(relation);
      if (!open.has(to)) visit(to);
    }
    done.push(role);
  };
  const called = new Set(others.map(([, to]) => to));
  for (const role of [...roles.filter((each) => !called.has(each)), ...roles]) if (!open.has(role)) visit(role);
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
    group.reduce((sum, box) => sum + box.height(width) + gap, -gap) + (group[0]?.role === '' ? 0 : LABEL);
  return roles.reduce((sum, group) => sum + ofGroup(group) + GROUP_GAP, -GROUP_GAP);
}

/** Above each column, for lines that pass it. */
const OVER = 28;
const LABEL = 24;
const GROUP_GAP = 28;
const MIN_SPACE = 90;
const MIN_SCALE = 0.5;
/** Longer lines are hard to follow. */
const MAX_SPACE = 340;
