/** @import { NodeOverview, Overview } from '../monitoring/overview.ts' */
/** @import { Arrangement, Box, Place } from './arrange.js' */
/** @import { Calls, Route } from './routes.js' */
import { arrange } from './arrange.js';
import { callsText, countText, msText, sumText, waitingText } from './figures.js';
import { FlowCanvas } from './flow-canvas.js';
import { html, nothing } from './lit-html.js';
import { Relations } from './relations.js';
import { maxCallsAtOneSide, routesOf } from './routes.js';
import { lacksFigures, servedText, staleNodes, stateOf, stateText, workerProblemOf } from './states.js';

/**
 * The diagram "Who calls whom". With up to 60 nodes, each node has its own box. In a larger
 * cluster, each node is a small cell in the box of its group.
 */
export class Picture {
  /** @type {FlowCanvas | undefined} */
  #canvas;
  #width = 0;
  #relations = new Relations();
  #maxCalls = 0;
  /** The size of one node's cell in pixels, including the space around the cell. */
  #cellSize = 0;
  /** @type {Pick<Overview, 'nodes' | 'flows' | 'isLarge' | 'outside'>} */
  #overview = { nodes: [], flows: [], isLarge: false, outside: { callers: 0, waitingCalls: 0 } };
  /** @type {Arrangement | undefined} */
  #arrangement;
  /** @type {readonly Route[]} */
  #routes = [];
  #selectNode;

  /** @param {(nodeId: string) => void} select called when a node is clicked */
  constructor(select) {
    this.#selectNode = select;
  }

  /**
   * Updates the diagram's data. The page calls this method with each new overview.
   *
   * @param {Overview} overview
   */
  update(overview) {
    const { nodes, isLarge, outside } = overview;
    const flows = overview.groupFlows ?? overview.flows;
    const sortedNodes = [...nodes].sort((a, b) => compareNames(a.group, b.group) || compareNames(a.label, b.label));
    const groupByNodeId = new Map(isLarge ? [] : nodes.map(({ nodeId, group }) => [nodeId, group]));
    this.#overview = { nodes: sortedNodes, flows, isLarge, outside };
    this.#relations.record(flows.map(({ from, to }) => [groupByNodeId.get(from) ?? from, groupByNodeId.get(to) ?? to]));
    this.#maxCalls = Math.max(maxCallsAtOneSide(flows), 0.97 * this.#maxCalls);
  }

  /**
   * @param {string} selected the id of the selected node, or empty
   * @param {number | undefined} staleMs the age of the data, if it is out of date
   */
  template(selected, staleMs) {
    const { isLarge, flows, outside } = this.#overview;
    const nodes = staleMs === undefined ? this.#overview.nodes : staleNodes(this.#overview.nodes, staleMs);
    const { places, labels, width, height } = this.#arrange(nodes, isLarge);
    const minBoxHeight = Math.min(...[...places.values()].map((place) => place.height), 60);
    const thicknessOfOne = Math.min(MAX_THICKNESS_PER_CALL, (0.65 * minBoxHeight) / this.#maxCalls);
    const calls = withPastMarked(flows, nodes, isLarge);
    this.#routes = routesOf(calls, /** @type {Arrangement} */ (this.#arrangement), thicknessOfOne);
    const nodesById = new Map(nodes.map((node) => [node.nodeId, node]));
    const boxes = [...places].map(([id, place]) => {
      const node = nodesById.get(id);
      const isSelected = node !== undefined && id === selected;
      const boxContent =
        id === OUTSIDE_BOX_ID
          ? clientsBox(flows, outside)
          : isLarge
            ? this.#nodeCells(nodes.filter(({ group }) => group === id))
            : node && nodeBox(node);
      const boxClass =
        id === OUTSIDE_BOX_ID
          ? 'outside'
          : isLarge
            ? 'role-box'
            : `node ${node && stateOf(node)}${isSelected ? ' selected' : ''}`;
      const busyShare = Math.min(1, Math.max(node?.process?.busyShare ?? 0, node?.slotShare ?? 0));
      const highlightHandler = (/** @type {string | undefined} */ target) => () => this.#canvas?.highlight(target);
      return html`<div class="box ${boxClass} ${sizeClassesOf(place)}" .style=${`${placementStyleOf(place)}; --busy: ${Math.round(100 * busyShare)}%`} @pointerenter=${highlightHandler(id)} @pointerleave=${highlightHandler(undefined)}
        @click=${() => node && this.#selectNode(id)}>${boxContent}</div>`;
    });
    const hasRoles = labels.some(({ role }) => role !== 'nodes');
    const groupTitles = (hasRoles ? labels : []).map((label) => {
      const countSuffix = isLarge ? ` · ${nodes.filter(({ group }) => group === label.role).length}` : '';
      return html`<span class="role" .style=${placementStyleOf({ ...label, height: 24 })}>${label.role}${countSuffix}</span>`;
    });
    return html`<div class="picture" aria-hidden="true">
      <div .style=${`width: ${Math.floor(width)}px; height: ${height}px`}><canvas></canvas><canvas></canvas>${groupTitles}${boxes}</div>
    </div>`;
  }

  /**
   * Draws the lines after the template has been rendered. Returns true if the available width has
   * changed, in which case the caller must render the template again.
   *
   * @param {HTMLElement} element
   * @param {boolean} isStale
   */
  draw(element, isStale) {
    if (this.#canvas?.element !== element) this.#canvas = new FlowCanvas(element);
    const width = element.clientWidth;
    const hasWidthChanged = width !== this.#width;
    this.#width = width;
    if (!hasWidthChanged && this.#arrangement !== undefined)
      this.#canvas.show(this.#routes, this.#arrangement, isStale);
    return hasWidthChanged;
  }

  /**
   * @param {readonly NodeOverview[]} nodes
   * @param {boolean} isLarge
   */
  #arrange(nodes, isLarge) {
    const relations = this.#relations.confirmed();
    const hasCallers = this.#overview.outside.callers > 0;
    const hasClients = hasCallers || relations.some(([from]) => from === OUTSIDE_BOX_ID);
    /** @type {Box[]} */
    const outsideBoxes = hasClients
      ? [
          {
            id: OUTSIDE_BOX_ID,
            role: OUTSIDE_BOX_ID,
            width: hasCallers ? 136 : 104,
            height: () => (hasCallers ? 92 : 56),
          },
        ]
      : [];
    /** @type {Arrangement | undefined} */
    let arrangement;
    for (const { height, gap, cell } of isLarge ? CELL_SIZES : NODE_BOX_SIZES) {
      this.#cellSize = cell;
      const boxes = isLarge
        ? roleBoxes(nodes, cell)
        : nodes.map((node) => ({
            id: node.nodeId,
            role: node.group,
            width: node.modelServer ? 220 : 172,
            height: () =>
              (node.modelServer || servedText(node)) && height >= 40 ? height + SERVICES_LINE_HEIGHT : height,
          }));
      arrangement = arrange([...outsideBoxes, ...boxes], relations, { width: this.#width || 800, gap });
      if (arrangement.height <= (isLarge ? 0.8 : 1) * PREFERRED_MAX_HEIGHT) break;
    }
    this.#arrangement = /** @type {Arrangement} */ (arrangement);
    return this.#arrangement;
  }

  /** @param {readonly NodeOverview[]} nodes the nodes of one group */
  #nodeCells(nodes) {
    const rateOf = (/** @type {NodeOverview} */ node) => (node.sent ?? node).callsPerSecond ?? 0;
    const maxCallRate = Math.max(...nodes.map(rateOf), 0.1);
    const totalCallRate = nodes.reduce((sum, node) => sum + rateOf(node), 0);
    const isPartial = nodes.some(lacksFigures);
    return html`<p>${sumText(totalCallRate, isPartial, countText)}/s</p>
      <div class="cells" .style=${`--cell: ${this.#cellSize}px`}>${nodes.map((node) => {
        const activityLevel = Math.ceil((3 * rateOf(node)) / maxCallRate);
        return html`<i class="${stateOf(node)} level-${activityLevel}" title=${titleOf(node)} @click=${() => this.#selectNode(node.nodeId)}></i>`;
      })}</div>`;
  }
}

/**
 * Marks the calls to boxes without an active node. Callers still count those calls for their
 * period, but a moving dot would suggest that the node still gets calls.
 *
 * @param {readonly Calls[]} flows
 * @param {readonly NodeOverview[]} nodes
 * @param {boolean} isLarge
 * @returns {readonly Calls[]}
 */
function withPastMarked(flows, nodes, isLarge) {
  const activeNodes = nodes.filter(({ state }) => state === 'alive' || state === 'suspect');
  const activeBoxIds = new Set(activeNodes.map(({ nodeId, group }) => (isLarge ? group : nodeId)));
  return flows.map((flow) => ({ ...flow, isPast: !activeBoxIds.has(flow.to) }));
}

/**
 * @param {readonly Calls[]} flows
 * @param {Overview['outside']} outside
 */
function clientsBox(flows, { callers, waitingCalls }) {
  const outsideFlows = flows.filter(({ from }) => from === OUTSIDE_BOX_ID);
  const callsPerSecond = outsideFlows.reduce((sum, flow) => sum + flow.callsPerSecond, 0);
  const inFlight = outsideFlows.reduce((sum, flow) => sum + flow.inFlight, 0);
  const callerCountLine =
    callers > 0 ? html`<p>${callers} outside ${callers === 1 ? 'caller' : 'callers'}</p>` : nothing;
  const waitingLine = waitingCalls > 0 ? html`<p class="warn">${waitingText(waitingCalls)}</p>` : nothing;
  return html`<b>Clients</b>${callerCountLine}<p>${callsText({ callsPerSecond, inFlight })}</p>${waitingLine}`;
}

/** @param {NodeOverview} node */
function nodeBox(node) {
  const servedLabel =
    node.modelServer || servedText(node) ? html`<span class="models">${servedText(node)}</span>` : nothing;
  return html`<b title=${titleOf(node)}>${cutInMiddle(node.label)}</b>${servedLabel}<p>${statusLine(node)}</p>`;
}

/**
 * A box is too narrow for the methods and reasons of a worker's problem. Its tooltip has them.
 *
 * @param {NodeOverview} node
 */
function statusLine(node) {
  const state = stateOf(node);
  if (state === 'alive' || state === 'affected') return nodeStatistics(node);
  const shortText = state === 'sick' ? workerProblemOf(node) : stateText(node);
  return html`<span class="why" title=${stateText(node)}>${shortText}</span>`;
}

/**
 * Splits a name into two spans, of which the stylesheet truncates only the first. The end stays
 * visible, because that is where the names of replicas differ. Other names than those in
 * {@link SPLITTABLE_NAME} stay whole, because a split would reorder or break their letters.
 *
 * @param {string} name
 */
function cutInMiddle(name) {
  const [, start = name, end = ''] = SPLITTABLE_NAME.exec(name) ?? [];
  return html`<span class="cut" dir="auto">${start}</span><span>${end}</span>`;
}

/** @param {NodeOverview} node */
function titleOf(node) {
  return [node.label, servedText(node), stateText(node)].filter(Boolean).join(', ');
}

/** @param {NodeOverview} node */
function nodeStatistics(node) {
  const { callsPerSecond = 0, inFlight = 0, p99Ms, waitingCalls, slotShare, sent } = node;
  const callsLabel = callsText(sent ?? node);
  const warning = waitingCalls > 0 ? waitingText(waitingCalls) : slotShare === 1 ? 'full' : '';
  if (warning === '')
    return html`<span>${callsLabel}</span><span class="time">${p99Ms === undefined ? nothing : msText(p99Ms)}</span>`;
  // A narrow box cannot fit both the call rate and the warning, so the stylesheet hides the rate
  // there.
  return html`${callsPerSecond + inFlight === 0 && !sent ? nothing : html`<span class="time">${callsLabel}</span>`}<span class="warn">${warning}</span>`;
}

/**
 * @param {readonly NodeOverview[]} nodes
 * @param {number} cell
 * @returns {Box[]}
 */
function roleBoxes(nodes, cell) {
  return [...new Set(nodes.map(({ group }) => group))].map((role) => {
    const nodeCount = nodes.filter((node) => node.group === role).length;
    const width = 26 + cell * Math.ceil(Math.max(Math.sqrt(nodeCount), 120 / cell));
    const heightForWidth = (/** @type {number} */ actual) =>
      42 + cell * Math.ceil(nodeCount / Math.floor((actual - 26) / cell));
    return { id: role, role, width, height: heightForWidth };
  });
}

/** @param {Pick<Place, 'x' | 'y' | 'width' | 'height'>} place */
function placementStyleOf({ x, y, width, height }) {
  return `left: ${x}px; top: ${y}px; width: ${width}px; height: ${height}px`;
}

/** @param {Place} place */
function sizeClassesOf({ width, height }) {
  return `${height < 24 ? 'tiny' : height < 40 ? 'small' : ''} ${width < 130 ? 'narrow' : ''}`;
}

/**
 * @param {string} a
 * @param {string} b
 */
function compareNames(a, b) {
  return a.localeCompare(b, 'en', { numeric: true });
}

/** The id and the role of the box that represents all callers outside the cluster. */
const OUTSIDE_BOX_ID = '';
/**
 * The possible heights of boxes and of the gaps between them, largest first. The diagram uses the
 * largest size that keeps it from becoming too tall.
 */
const NODE_BOX_SIZES = [
  { height: 58, gap: 12, cell: 0 },
  { height: 32, gap: 8, cell: 0 },
  { height: 21, gap: 5, cell: 0 },
  { height: 16, gap: 3, cell: 0 },
];
/** The height of the line with a node's services or models, which only the largest boxes have. */
const SERVICES_LINE_HEIGHT = 18;
const CELL_SIZES = [18, 16, 14, 12, 10, 8].map((cell) => ({ height: 0, gap: 28, cell }));
/** Caps the thickness that one call adds to a line, so that a few calls do not look like many. */
const MAX_THICKNESS_PER_CALL = 1.5;
/**
 * A name without right-to-left scripts, which begin at U+0590, that ends in five ASCII characters.
 * Five is the length of the random suffix in a Kubernetes pod's name.
 */
const SPLITTABLE_NAME = /^([ -\u058f]*)([ -~]{5})$/;
const PREFERRED_MAX_HEIGHT = 640;
