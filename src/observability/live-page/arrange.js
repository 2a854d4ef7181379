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
  const totalPreferredWidth = preferredWidths.reduce((total, each) => total + each, 0);
  const columnGapCount = columns.length - 1;
  const minDistance = Math.min(MIN_COLUMN_DISTANCE, 0.1 * space.width);
  const scale = Math.max(MIN_SCALE, Math.min(1, (space.width - columnGapCount * minDistance) / totalPreferredWidth));
  const totalWidth = Math.max(space.width, scale * totalPreferredWidth + columnGapCount * minDistance);
  const columnWidths = preferredWidths.map((each) => Math.floor(each * scale));
  const columnHeights = columns.map((roles, column) =>
    columnHeightOf(roles, { width: columnWidths[column] ?? 0, gap }),
  );
  const maxColumnHeight = Math.max(...columnHeights);
  const freeWidth = totalWidth - columnWidths.reduce((total, each) => total + each, 0);
  const columnDistance = columnGapCount === 0 ? 0 : Math.min(freeWidth / columnGapCount, MAX_COLUMN_DISTANCE);
  /** @type {Map<string, Place>} */
  const boxPlaces = new Map();
  /** @type {{ role: string, x: number, y: number, width: number }[]} */
  const roleLabels = [];
  /** @type {{ left: number, right: number, over: number }[]} */
  const columnEdges = [];
  let x = (freeWidth - columnDistance * columnGapCount) / 2;
  for (const [column, roles] of columns.entries()) {
    const columnWidth = /** @type {number} */ (columnWidths[column]);
    let y = SPACE_ABOVE_COLUMN + (maxColumnHeight - /** @type {number} */ (columnHeights[column])) / 2;
    columnEdges.push({ left: x, right: x + columnWidth, over: y - SPACE_ABOVE_COLUMN / 2 });
    for (const group of roles) {
      const role = group[0]?.role ?? '';
      if (role !== '') roleLabels.push({ role, x, y, width: columnWidth });
      y += role === '' ? 0 : LABEL_HEIGHT;
      for (const box of group) {
        const height = box.height(columnWidth);
        boxPlaces.set(box.id, { column, x, y, width: columnWidth, height });
        y += height + gap;
      }
      y += GROUP_GAP - gap;
    }
    x += columnWidth + columnDistance;
  }
  return {
    places: boxPlaces,
    labels: roleLabels,
    columns: columnEdges,
    width: totalWidth,
    height: maxColumnHeight + 2 * SPACE_ABOVE_COLUMN,
  };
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
  const usedDepths = [...new Set(depths.values())].sort((a, b) => a - b);
  return usedDepths.map((depth) =>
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
  const crossRoleRelations = relations.filter(
    ([from, to]) => from !== to && roles.includes(from) && roles.includes(to),
  );
  const depthByRole = new Map(roles.map((role) => [role, crossRoleRelations.length === 0 ? roles.indexOf(role) : 0]));
  const visitedRoles = new Set();
  /** @type {string[]} */
  const finishedRoles = [];
  /** @type {(readonly [string, string])[]} */
  const forwardRelations = [];
  const visit = (/** @type {string} */ role) => {
    visitedRoles.add(role);
    for (const relation of crossRoleRelations.filter(([from]) => from === role)) {
      const [, calledRole] = relation;
      if (visitedRoles.has(calledRole) && !finishedRoles.includes(calledRole)) continue;
      forwardRelations.push(relation);
      if (!visitedRoles.has(calledRole)) visit(calledRole);
    }
    finishedRoles.push(role);
  };
  const calledRoles = new Set(crossRoleRelations.map(([, to]) => to));
  for (const role of [...roles.filter((each) => !calledRoles.has(each)), ...roles])
    if (!visitedRoles.has(role)) visit(role);
  for (const role of finishedRoles.reverse())
    for (const [callerRole, calledRole] of forwardRelations)
      if (callerRole === role)
        depthByRole.set(calledRole, Math.max(depthByRole.get(calledRole) ?? 0, (depthByRole.get(callerRole) ?? 0) + 1));
  return depthByRole;
}

/**
 * @param {readonly (readonly Box[])[]} roles
 * @param {{ width: number, gap: number }} column
 */
function columnHeightOf(roles, { width, gap }) {
  const groupHeightOf = (/** @type {readonly Box[]} */ group) =>
    group.reduce((sum, box) => sum + box.height(width) + gap, -gap) + (group[0]?.role === '' ? 0 : LABEL_HEIGHT);
  return roles.reduce((sum, group) => sum + groupHeightOf(group) + GROUP_GAP, -GROUP_GAP);
}

/** The space above each column for the lines that skip the column, in pixels. */
const SPACE_ABOVE_COLUMN = 28;
const LABEL_HEIGHT = 24;
const GROUP_GAP = 28;
const MIN_COLUMN_DISTANCE = 90;
const MIN_SCALE = 0.5;
/** The largest distance between two columns, in pixels. Longer lines are hard to follow. */
const MAX_COLUMN_DISTANCE = 340;
