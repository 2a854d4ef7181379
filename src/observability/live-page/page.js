/** @import { Overview } from '../monitoring/overview.ts' */
/** @import { Moment } from './charts.js' */
import { charts, HISTORY_MS } from './charts.js';
import { timeText, waitingText } from './figures.js';
import { html, nothing, render } from './lit-html.js';
import { nodeDetails } from './node-details.js';
import { Picture } from './picture.js';
import { serviceTable } from './services.js';
import { stateOf, workerProblemOf } from './states.js';
import { followOverviews } from './stream.js';
import { methodTable, nodeTable } from './tables.js';

/*
 * The entry point of the live page, which shows a running cluster. The server sends an overview
 * once a second. The whole page is rendered from each overview, and lit-html updates only the DOM
 * nodes that have changed.
 */

/** @type {Overview | undefined} */
let overview;
/** The reason why no new overviews arrive. Empty while they do arrive. */
let connectionProblem = '';
let needsToken = false;
// The token is in the URL's fragment, which browsers do not send to the server. The fragment is
// removed at once, so that the token does not stay in the browser's history.
let accessToken = new URLSearchParams(location.hash.slice(1)).get('token') ?? '';
if (accessToken !== '') history.replaceState(null, '', location.pathname);
/** @type {readonly Moment[]} */
let chartHistory = [];
/** @type {number | undefined} */
let pointedAtMs;
let selectedNodeId = '';
let searchQuery = '';
const picture = new Picture(selectNode);

void followOverviews({
  token: () => accessToken,
  onMessage(message) {
    if ('problem' in message) connectionProblem = message.problem;
    else {
      connectionProblem = '';
      overview = message;
      chartHistory = [
        ...chartHistory,
        { ...message.total, waitingCalls: message.waitingCalls, atMs: message.atMs },
      ].filter(({ atMs }) => atMs > message.atMs - HISTORY_MS);
      picture.update(message);
    }
    needsToken = false;
    renderPage();
  },
  onError({ status, text }) {
    connectionProblem = text || 'The connection is lost.';
    needsToken = status === 401;
    renderPage();
  },
});
addEventListener('resize', renderPage);

function renderPage() {
  render(needsToken ? tokenForm() : overview === undefined ? startScreen() : pageTemplate(overview), document.body);
  const pictureElement = /** @type {HTMLElement | null} */ (document.querySelector('.picture'));
  if (pictureElement !== null && picture.draw(pictureElement)) renderPage();
}

/** @param {string} nodeId the node whose details are shown; empty for none */
function selectNode(nodeId) {
  const previousNodeId = selectedNodeId;
  selectedNodeId = nodeId;
  renderPage();
  const focusTarget =
    nodeId === ''
      ? [...document.querySelectorAll('th button')].find((button) => button.getAttribute('value') === previousNodeId)
      : document.querySelector('.details');
  /** @type {HTMLElement | undefined | null} */ (focusTarget)?.focus({ preventScroll: true });
}

/** @param {Overview} now */
function pageTemplate(now) {
  const { nodes, services, methods, events, seenBy } = now;
  const { state, text } = summaryOf(now);
  document.title =
    connectionProblem !== '' ? 'Not connected – RpcNet' : state === 'alive' ? 'RpcNet' : `${text} – RpcNet`;
  const pointAtTime = (/** @type {number | undefined} */ atMs) => {
    pointedAtMs = atMs;
    renderPage();
  };
  const setSearchQuery = (/** @type {string} */ searchText) => {
    searchQuery = searchText;
    renderPage();
  };
  return html`
    <header class="top">
      <img src="icon.svg" alt="" /><h1>RpcNet</h1>
      <p class="state ${state}" role="status">${text}</p>
      ${connectionProblem === '' ? html`<p class="source">${seenBy === '' ? '' : `as ${seenBy} sees it`}</p>` : html`<p class="trouble" role="alert">${connectionProblem} Trying again.</p>`}
    </header>
    <main class=${connectionProblem === '' ? '' : 'stale'}>
      ${serviceTable(services)}
      <div class="now"><section class="who">
        <h2>Who calls whom</h2>
        <p class="legend"><i class="thin"></i><i class="thick"></i> more calls <i class="failing"></i> failing <i class="busy"></i> busy</p>
        ${picture.template(selectedNodeId)}
        ${hintFor(now)}
      </section>
      <div class="side">
        ${charts(chartHistory, pointedAtMs, pointAtTime)}
        <section class="events">
          <h2>What happened</h2>
          ${events.length === 0 ? html`<p class="hint">Nodes that join, fail or leave appear here.</p>` : html`<ol>${events.toReversed().map(eventItem)}</ol>`}
        </section>
      </div></div>
      <div class="tables"><section><h2>Methods</h2>${methodTable(methods)}</section>
      <section><h2>Nodes</h2>${nodeTable(nodes, { query: searchQuery, search: setSearchQuery, select: selectNode })}</section></div>
    </main>
    ${selectedNodeId === '' ? nothing : nodeDetails(now, selectedNodeId, selectNode)}`;
}

/** @param {Overview['events'][number]} event */
function eventItem({ atMs, kind, text }) {
  return html`<li class=${EVENT_STATES[kind] ?? 'alive'}><span>${text}</span><time>${timeText(atMs)}</time></li>`;
}

/**
 * Summarizes the health of the cluster in a few words for the page's headline.
 *
 * @param {Overview} overview
 */
function summaryOf({ nodes, hasQuorum, seenBy }) {
  if (!hasQuorum) return { state: 'failed', text: `Most of the cluster cannot be reached` };
  const nodesInState = (/** @type {string} */ state) => nodes.filter((node) => stateOf(node) === state);
  const problemStates = ['failing', 'failed', 'suspect', 'sick'].filter((state) => nodesInState(state).length > 0);
  if (problemStates.length > 0)
    return {
      state: problemStates[0],
      text: problemStates.map((state) => problemText(nodesInState(state), state)).join(', '),
    };
  const affectedNodes = nodesInState('affected');
  if (affectedNodes.length > 0)
    return { state: 'affected', text: `${problemText(affectedNodes, 'affected')} by failed calls` };
  const aliveNodes = nodes.filter(({ state }) => state === 'alive');
  if (seenBy === '') return { state: 'alive', text: 'This server is in no cluster' };
  return { state: 'alive', text: aliveNodes.length === 1 ? '1 node, alive' : `${aliveNodes.length} nodes, all alive` };
}

/**
 * @param {Overview['nodes']} nodes
 * @param {string} state the state that they share
 */
function problemText(nodes, state) {
  const workersNoun = nodes.every(({ modelServer }) => modelServer) ? 'model servers' : 'workers';
  const subjectText =
    nodes.length === 1
      ? nodes[0]?.label
      : `${nodes.length} ${state === 'sick' || state === 'failing' ? workersNoun : 'nodes'}`;
  return `${subjectText} ${state === 'sick' ? [...new Set(nodes.map(workerProblemOf))].sort().join(' or ') : state}`;
}

/** @param {Overview} overview */
function hintFor({ flows, seenBy, nodes, waitingCalls }) {
  if (flows.length > 0) return nothing;
  if (waitingCalls > 0) return html`<p class="hint">${waitingText(waitingCalls)} for a worker or a key.</p>`;
  const loneNodeHint = seenBy !== '' && nodes.length === 1 ? ' Other nodes appear as soon as they join.' : '';
  return html`<p class="hint">No calls right now.${loneNodeHint}</p>`;
}

function startScreen() {
  return html`<p class="start">${connectionProblem === '' ? 'Looking at the cluster…' : `${connectionProblem} Trying again.`}</p>`;
}

function tokenForm() {
  const submitToken = (/** @type {SubmitEvent} */ event) => {
    event.preventDefault();
    accessToken = String(new FormData(/** @type {HTMLFormElement} */ (event.target)).get('token'));
  };
  return html`<form class="start" @submit=${submitToken}>
    <label>Token of this page <input name="token" type="password" autocomplete="off" required autofocus /></label><button>Open</button>
  </form>`;
}

/** @type {Readonly<Record<string, string>>} */
const EVENT_STATES = {
  nodeFailed: 'failed',
  nodeSuspect: 'suspect',
  nodeLeft: 'left',
  nodeTagsUpdated: 'left',
  nodeExpelled: 'failed',
  partitionSuspected: 'suspect',
  partitionDetected: 'failed',
  nameConflict: 'failed',
};
