import { clearScreenDown, cursorTo } from 'node:readline';
import { createInterface } from 'node:readline/promises';
import { setTimeout as sleep } from 'node:timers/promises';
import { Command, InvalidArgumentError } from 'commander';
import { REASONS, type Reason } from '../../base/errors/reasons.ts';
import { RpcError } from '../../base/errors/rpc-error.ts';
import {
  type AdminAction,
  actMethod,
  type CallReport,
  type ClusterStatus,
  drillMethod,
  forgetMethod,
  type NodeStatus,
  reportMethod,
  tagMethod,
  viewMethod,
  watchMethod,
} from '../../cluster/admin/admin-protocol.ts';
import type { DrillOptions } from '../../cluster/admin/drill.ts';
import { eventText, tagsText } from '../../cluster/admin/event-text.ts';
import { TARGET_ID_KEY } from '../../cluster/security/peer-guard.ts';
import { isActive, type Tags } from '../../cluster/swim/node-info.ts';
import { printable } from '../../codegen/diagnostic.ts';
import {
  baselineFor,
  type CallRate,
  outgoingRatesBetween,
  ratesBetween,
} from '../../observability/monitoring/call-rates.ts';
import { withGatewayFailures, withoutReplacedSidecars } from '../../observability/monitoring/model-servers.ts';
import {
  ejectedMethods,
  ejectedWorkers,
  ejectionReasons,
  type ServiceRate,
  serviceRates,
  servicesBetween,
  servicesOfNodes,
  withoutRelayRow,
} from '../../observability/monitoring/service-rates.ts';
import type { CallOptions } from '../../rpc/channel.ts';
import type { Client } from '../../rpc/client/client.ts';
import type { ClientOptions } from '../../rpc/client/client-options.ts';
import { serviceOf } from '../../rpc/reflection.ts';
import type { MethodDescriptor } from '../../rpc/wire/method.ts';
import {
  type CheckedNode,
  countOf,
  nodeRows,
  problemsIn,
  rateRows,
  serviceRows,
  summaryText,
} from '../cluster-text.ts';
import { type ConnectionFlags, readIdentity, splitAddress, withConnectionOptions } from '../connect.ts';
import { createDefinitionReader, definitionNotes, nodesWithSharedServices } from '../definition-check.ts';
import { connectAsOperator, hasTags, type OperatorFlags, operatorOptions, readTag } from '../operator.ts';
import { ProblemFound } from '../run-command.ts';
import { jsonText, lineText, paintForOutput, tableLines } from '../screen.ts';

export interface ClusterFlags extends ConnectionFlags, OperatorFlags {
  readonly json?: true;
}

/** `rpcnet cluster`: inspects and changes a running cluster through any of its nodes. */
export function clusterCommand(): Command {
  return new Command('cluster')
    .description('Look into a running cluster through any of its nodes, and change it.')
    .addCommand(nodesCommand())
    .addCommand(statCommand())
    .addCommand(watchCommand())
    .addCommand(checkCommand())
    .addCommand(tagCommand())
    .addCommand(drillCommand())
    .addCommand(forgetCommand())
    .addCommand(expelCommand())
    .addCommand(readmitCommand())
    .addCommand(rotateKeyCommand())
    .addHelpText('after', CLUSTER_HELP);
}

const CLUSTER_HELP = `
The certificate of a node is enough to look. Changes take one that fits every node, as rpcnet certs --node '*' makes it, or the join token.
On a terminal, all changes but tag ask first, unless you pass --yes. forget, expel, readmit and rotate-key fail if a node did not confirm.

Examples:
  rpcnet cluster nodes 127.0.0.1:4001                         all nodes, as this one sees them
  rpcnet cluster stat 127.0.0.1:4001                          slots and queues by service, calls and times by method
  rpcnet cluster watch 127.0.0.1:4001                         joins and failures as they happen
  rpcnet cluster check 127.0.0.1:4001                         whether all nodes agree
  rpcnet cluster tag 127.0.0.1:4001 worker-1 role=            take a worker out of its pool
  rpcnet cluster drill 127.0.0.1:4001 worker-1 --seconds 10   have it play dead, to practise a failure
  rpcnet cluster forget 127.0.0.1:4001                        say that the missing nodes have stopped for good
  rpcnet cluster expel 127.0.0.1:4001 worker-7 --reason sold  keep a node out for good
  rpcnet cluster readmit 127.0.0.1:4001 worker-7              let it join again
  rpcnet cluster rotate-key 127.0.0.1:4001                    replace the gossip key`;

/**
 * The context of a cluster command: a client connected to one node, and the operator's credentials.
 */
export interface Operator {
  readonly client: Client;
  readonly options: CallOptions;
  /**
   * The options for calls that change the cluster. They identify the caller as the wildcard node
   * `*`.
   */
  readonly changing: CallOptions;
  readonly identity: ClientOptions;
  readonly flags: ClusterFlags;
  /** The arguments after the address. */
  readonly args: readonly string[];
}

/**
 * Creates a command that connects to a node as an operator, calls `run`, and closes the connection.
 * `json` describes the output of `--json` in the help.
 */
export function operatorCommand<TFlags extends ClusterFlags>(
  name: string,
  { usage = '', json }: { readonly usage?: string; readonly json: string },
  run: (operator: Operator & { readonly flags: TFlags }) => Promise<void>,
): Command {
  return withConnectionOptions(new Command(name))
    .usage(`[options] ADDRESS${usage}`)
    .argument('[arguments...]')
    .option('--token <text>', 'join token of the cluster, in place of a certificate (default: RPCNET_JOIN_TOKEN)')
    .option('--as <node>', 'the node whose certificate this is, if the certificate does not name it')
    .option('--json', `print JSON: ${json}`)
    .action(async (given: readonly string[], flags: TFlags) => {
      const { address, rest: args } = splitAddress(given);
      const identity = await readIdentity(flags);
      const { looking: options, changing } = operatorOptions(identity, flags);
      const client = await connectAsOperator(address, identity, flags);
      try {
        await run({ client, options, changing, identity, flags, args });
      } finally {
        await client.close();
      }
    });
}

interface NodesFlags extends ClusterFlags {
  readonly tag: Tags;
  readonly state?: string;
  readonly expect?: number;
}

function nodesCommand(): Command {
  const jsonShapeHelp =
    '{"seenBy","nodes":[{"nodeId","state","address","tags","services","load","seenMsAgo"}],"hasQuorum","security"}';
  return operatorCommand<NodesFlags>('nodes', { json: jsonShapeHelp }, async ({ client, options, flags }) => {
    const status = await client.unary(viewMethod, '', options);
    const { tag, state, expect = 0 } = flags;
    const nodes = status.nodes
      .filter((node) => state === undefined || node.state === state)
      .filter(({ tags }) => hasTags(tags, tag))
      .sort((a, b) => a.nodeId.localeCompare(b.nodeId, 'en', { numeric: true }));
    if (flags.json) console.log(jsonText({ ...status, nodes }));
    else
      console.log(
        [...tableLines(nodeRows(nodes, status.seenBy), paintForOutput), '', lineText(summaryText(status))].join('\n'),
      );
    const aliveCount = countOf(nodes, 'alive');
    if (aliveCount >= expect) return;
    console.error(`expected ${expect} nodes alive, found ${aliveCount}`);
    throw new ProblemFound();
  })
    .description('List the nodes.')
    .option('--tag <key=value>', 'only nodes with this tag; may be given several times', readTag, {})
    .option('--state <state>', 'only nodes that are alive, suspect, failed or left')
    .option('--expect <count>', 'exit with 1 if fewer of the listed nodes are alive', readCount)
    .addHelpText('after', NODES_HELP);
}

const NODES_HELP = `
LOAD is the number of calls in flight, and SEEN when the asked node last heard
from the other one. SERVICES is - for a node that announces no services.`;

interface StatFlags extends ClusterFlags {
  readonly method?: string;
  readonly node?: string;
  readonly watch?: true;
}

function statCommand(): Command {
  const jsonShapeHelp =
    '{"services":[{"name","workers","unreportedWorkers","usedSlots","capacity","waitingCalls","isWaitingUnknown","longestWaitMs","firstItemP50Ms","firstItemP99Ms","itemsPerSecond",' +
    '"failedShare","failedRequestShare","callerFaults":{"perSecond","share"}}],"methods":[{"method","nodeId","callsPerSecond","failedShare","p50Ms","p99Ms","inFlight"}],' +
    '"avoided":[{"nodeId","by","reasons","methods"}],"missing":[{"nodeId","state"}],"isPartial"}';
  return operatorCommand<StatFlags>('stat', { json: jsonShapeHelp }, async ({ client, options, flags }) => {
    let previousSample = await sampleCluster(client, options, flags.node);
    do {
      await sleep(SAMPLE_INTERVAL_MS);
      const currentSample = await sampleCluster(client, options, flags.node);
      const statistics = statisticsBetween(previousSample, currentSample, flags.method);
      previousSample = currentSample;
      if (flags.watch && process.stdout.isTTY) {
        cursorTo(process.stdout, 0, 0);
        clearScreenDown(process.stdout);
      }
      console.log(flags.json ? jsonText(statistics) : statText(statistics));
    } while (flags.watch);
  })
    .description(
      'Show how full each service is, and calls a second, failures and times by method and node, over 2 seconds.',
    )
    .option('--method <text>', 'only methods with this text in their name, and their services')
    .option('--node <node>', 'only this node')
    .option('-w, --watch', 'go on until interrupted')
    .addHelpText('after', STAT_HELP);
}

const STAT_HELP = `
SLOTS are the running calls, of the capacity of the workers that are serving. If
some nodes have a capacity for a service, only those count as its workers. A
worker that is too busy to respond is shown with the capacity in its tags and
the calls that others have sent it. While the figures of a node are missing, a
sum is shown as a lower bound, such as >= 4, or as ? if nothing is known.

The last lines name the services whose calls fail for their callers, the nodes
that have failed or do not answer, and the workers that callers avoid, whose free
slots do not count. --node with a worker's name does not show what only callers
know.

FIRST ITEM includes waiting, and covers each caller's last 100 streams within
five minutes. Without a cluster client, it is measured at the servers.

FAILED RUNS are the attempts in which a server of a model failed, and FAILED
REQUESTS those that no other server made up for. Only gateways know of a model
server's failures, so --node with the name of a sidecar does not show them.

Unless metrics are on, nodes count calls only while they are asked, and for a
minute after. A cancelled call is no failure.`;

interface ClusterSample {
  readonly nodes: readonly NodeStatus[];
  readonly reports: readonly CallReport[];
}

interface ClusterStatistics {
  readonly services: readonly ServiceRate[];
  readonly methods: readonly CallRate[];
  readonly avoided: readonly AvoidedWorker[];
  /** The nodes that sent no report, although they have not left. */
  readonly missing: readonly Pick<NodeStatus, 'nodeId' | 'state'>[];
  /** Whether an active node lacks one of its two reports, so that sums are lower bounds. */
  readonly isPartial: boolean;
}

/**
 * Fetches the call counters of all active nodes, or of the node `only`. When all nodes are queried,
 * unresponsive ones are skipped.
 */
async function sampleCluster(client: Client, options: CallOptions, only: string | undefined): Promise<ClusterSample> {
  const status = await client.unary(viewMethod, '', options);
  const responses = await askEach(only === undefined ? activeNodeIds(status) : [only], async (nodeId) => {
    try {
      return [{ ...(await client.unary(reportMethod, nodeId, options)), nodeId }];
    } catch (error) {
      if (only !== undefined) throw error;
      return [];
    }
  });
  return {
    nodes: status.nodes.filter(({ nodeId }) => only === undefined || nodeId === only),
    reports: responses.flat(),
  };
}

/**
 * Computes the statistics between two samples. Only methods whose names contain `wanted` are
 * included, together with their services.
 */
function statisticsBetween(before: ClusterSample, { nodes, reports }: ClusterSample, wanted = ''): ClusterStatistics {
  const earlierReports = new Map(before.reports.map((report) => [report.nodeId, report]));
  const reportPairs = reports.map(
    (report) => [baselineFor(report, earlierReports.get(report.nodeId)), report] as const,
  );
  const measuredNodeIds = new Set(reportPairs.flatMap(([first, last]) => (first === last ? [] : [last.nodeId])));
  const reported = new Map(reportPairs.map(([first, last]) => [last.nodeId, servicesBetween(first, last)]));
  const outgoingCalls = reports.flatMap((report) => report.made);
  const addGatewayFailures = withGatewayFailures(
    reportPairs.flatMap(([first, last]) => outgoingRatesBetween(first, last)),
  );
  const matchingServices = new Set(
    reports.flatMap(({ methods }) =>
      methods.filter(({ name }) => name.includes(wanted)).map(({ name }) => serviceOf(name)),
    ),
  );
  const servicesByNode = servicesOfNodes(nodes, reported, outgoingCalls);
  return {
    // A service without workers reports no methods, so also match the filter against the service's
    // name.
    services: serviceRates(servicesByNode).filter(
      ({ name }) => matchingServices.has(name) || name.includes(wanted) || wanted.startsWith(`${name}.`),
    ),
    methods: reportPairs
      .flatMap(([first, last]) => ratesBetween(first, last, addGatewayFailures))
      .filter(({ method }) => method.includes(wanted)),
    avoided: avoidedWorkers(servicesByNode),
    missing: withoutReplacedSidecars(nodes)
      .filter(({ nodeId, state }) => state !== 'left' && !reported.has(nodeId))
      .map(({ nodeId, state }) => ({ nodeId, state })),
    isPartial: nodes.some(({ nodeId, state }) => isActive(state) && !measuredNodeIds.has(nodeId)),
  };
}

interface AvoidedWorker {
  readonly nodeId: string;
  readonly by: readonly string[];
  readonly reasons: readonly Reason[];
  readonly methods: readonly string[];
}

function avoidedWorkers(servicesByNode: Parameters<typeof ejectedWorkers>[0]): AvoidedWorker[] {
  const reasons = ejectionReasons(servicesByNode);
  const methods = ejectedMethods(servicesByNode);
  return [...ejectedWorkers(servicesByNode)].map(([nodeId, by]) => ({
    nodeId,
    by,
    reasons: reasons.get(nodeId) ?? [],
    methods: methods.get(nodeId) ?? [],
  }));
}

function statText({ services, methods, avoided, missing, isPartial }: ClusterStatistics): string {
  const hasCalls = services.some(({ waitingCalls, callerFaults }) => waitingCalls > 0 || callerFaults);
  const problems = [
    ...services.flatMap(({ name, callerFaults: faults }) =>
      faults
        ? `${(100 * faults.share).toFixed(1)} % of the calls of ${name} fail for their callers (${faults.perSecond.toFixed(1)}/s)`
        : [],
    ),
    ...missing.map(({ nodeId, state }) => `${nodeId} ${state === 'failed' ? 'has failed' : 'does not answer'}`),
  ];
  const finding = hasCalls ? 'no call was served' : 'no calls';
  const scope = isPartial ? ' at the nodes that reported' : '';
  const noCallsText = `${finding} within ${SAMPLE_INTERVAL_MS / 1_000} s${scope}`;
  return [
    ...(services.length === 0
      ? []
      : [...tableLines(serviceRows(withoutRelayRow(services), isPartial), paintForOutput), '']),
    ...(methods.length === 0 ? [noCallsText] : tableLines(rateRows(methods), paintForOutput)),
    ...(problems.length + avoided.length === 0 ? [] : ['']),
    ...problems.map((problem) => paintForOutput(lineText(problem), 'bad')),
    ...avoided.flatMap(({ nodeId, by, reasons, methods: names }) => [
      paintForOutput(
        lineText(`${nodeId} is avoided by ${by.join(', ')}${names.length > 0 ? ` for ${names.join(', ')}` : ''}`),
        'warning',
      ),
      ...reasons.map((reason) => `  ${reason}: ${REASONS[reason]}`),
    ]),
  ].join('\n');
}

/** Returns the ids of the alive and suspect nodes, which are the nodes that may respond. */
export function activeNodeIds({ nodes }: ClusterStatus): readonly string[] {
  return nodes.filter(({ state }) => state === 'alive' || state === 'suspect').map(({ nodeId }) => nodeId);
}

/** Calls `ask` for each node, a few at a time. The results are in the order of `nodes`. */
export async function askEach<TNode, T>(
  nodes: readonly TNode[],
  ask: (node: TNode) => Promise<T>,
): Promise<readonly T[]> {
  const responses: T[] = [];
  const pendingNodes = [...nodes.entries()];
  const askNextNodes = async (): Promise<void> => {
    for (let nextNode = pendingNodes.shift(); nextNode !== undefined; nextNode = pendingNodes.shift())
      responses[nextNode[0]] = await ask(nextNode[1]);
  };
  await Promise.all(Array.from({ length: MAX_CONCURRENT_QUERIES }, askNextNodes));
  return responses;
}

function watchCommand(): Command {
  return operatorCommand('watch', { json: 'one event a line' }, async ({ client, options, flags }) => {
    for await (const event of client.stream(watchMethod, undefined, options)) {
      if (flags.json) console.log(jsonText(event));
      else
        console.log(`${paintForOutput(new Date().toTimeString().slice(0, 8), 'quiet')} ${lineText(eventText(event))}`);
    }
  }).description('Print joins, failures and other events as they happen.');
}

function checkCommand(): Command {
  const jsonShapeHelp = '{"answered","asked","problems":["…"],"notes":["…"]}';
  return operatorCommand('check', { json: jsonShapeHelp }, async ({ client, options, identity, flags }) => {
    const status = await client.unary(viewMethod, '', options);
    const activeIds = activeNodeIds(status);
    const checkedNodes = await askEach(activeIds, (nodeId) => checkNode(client, nodeId, options));
    const problems = problemsIn(checkedNodes, Date.now());
    const answered = checkedNodes.filter((node) => node.status !== undefined).length;
    const definitions = await askEach(nodesWithSharedServices(status.nodes), createDefinitionReader(identity));
    const notes = definitionNotes(definitions);
    if (flags.json) console.log(jsonText({ answered, asked: activeIds.length, problems, notes }));
    else {
      const verdict = problems.length === 0 ? 'all agree on the members, the gossip key and the time' : 'problems:';
      console.log(`${answered} of ${activeIds.length} nodes answered; ${verdict}`);
      for (const problem of problems) console.log(lineText(`  ${problem}`));
      for (const note of notes) console.log(lineText(`note: ${note}`));
      if (notes.length === 0 && definitions.length > 0)
        console.log(`${definitions.length} nodes share a service; their definitions are compatible`);
    }
    if (problems.length > 0) throw new ProblemFound();
  })
    .description(
      'Ask every node what it sees, and say where they differ. Exit code 1: they do, or something will soon be wrong.',
    )
    .addHelpText('after', CHECK_HELP);
}

const CHECK_HELP = `
It reports nodes that do not respond, nodes that see another one in a different
state (often a port that is blocked in one direction), different gossip keys,
clocks that differ by more than a second, and certificates or their authorities
that expire within 30 days and have less than a quarter of their time left.

It also connects to the nodes that share a service, and notes methods whose
definitions are incompatible. A note does not change the exit code. The
definitions of programs that only call a service are not compared.`;

/**
 * Fetches one node's view of the cluster and estimates its clock offset. A failure is returned as
 * `error`.
 */
export async function checkNode(client: Client, nodeId: string, options: CallOptions): Promise<CheckedNode> {
  const startedAt = Date.now();
  try {
    const status = await client.unary(viewMethod, nodeId, options);
    // Overwrite `seenBy`, so that a node cannot report in another node's name.
    return {
      nodeId,
      status: { ...status, seenBy: nodeId },
      clockAheadMs: status.timeMs - (startedAt + Date.now()) / 2,
    };
  } catch (error) {
    return { nodeId, error: RpcError.from(error).message };
  }
}

function tagCommand(): Command {
  return operatorCommand(
    'tag',
    { usage: ' NODE key=value ...', json: 'the tags that the node has now' },
    async (operator) => {
      const [nodeId, ...changes] = operator.args;
      if (nodeId === undefined || changes.length === 0)
        throw new RpcError('INVALID_ARGUMENT', 'expected a node and its new tags, for example worker-1 role=worker');
      const requestedTags = changes.reduce<Tags>((tags, change) => readTag(change, tags), {});
      const tags = Object.fromEntries(
        Object.entries(requestedTags).map(([key, value]) => [key, value === '' ? null : value]),
      );
      const now = await changeNode(operator, nodeId, { method: tagMethod, request: tags });
      console.log(operator.flags.json ? jsonText(now) : lineText(`${nodeId}: ${tagsText(now) || 'no tags'}`));
    },
  ).description(
    'Set tags of a node until it restarts; key= removes one. Without its role, a worker gets no new calls.',
  );
}

interface DrillFlags extends ActionFlags {
  readonly seconds: number;
  readonly slow?: number;
}

function drillCommand(): Command {
  return operatorCommand<DrillFlags>(
    'drill',
    { usage: ' NODE', json: '{"nodeId","kind","forMs","delayMs"}' },
    async (operator) => {
      const { args, flags } = operator;
      expectNodes(args, 1);
      const [nodeId = ''] = args;
      const forMs = 1_000 * flags.seconds;
      const drill: DrillOptions =
        flags.slow === undefined ? { kind: 'dead', forMs } : { kind: 'slow', forMs, delayMs: flags.slow };
      await confirm(`Have ${nodeId} play ${drill.kind} for ${flags.seconds} s? A drill cannot be stopped.`, flags);
      await changeNode(operator, nodeId, { method: drillMethod, request: drill });
      console.log(
        flags.json ? jsonText({ nodeId, ...drill }) : lineText(`${nodeId} plays ${drill.kind} for ${flags.seconds} s`),
      );
    },
  )
    .description('Have a node play dead or slow for a while, to see how the others cope.')
    .option('--seconds <number>', 'how long, at most 600', readCount, 10)
    .option('--slow <ms>', 'delay everything by this many milliseconds instead of playing dead', readCount)
    .option('-y, --yes', 'do not ask first');
}

function forgetCommand(): Command {
  const json = '{"forgotten":["…"],"confirmed","unreached":["…"]}';
  return operatorCommand<ActionFlags>('forget', { json }, async (operator) => {
    const { client, options, flags, args } = operator;
    expectNodes(args, 0);
    const { nodes } = await client.unary(viewMethod, '', options);
    await confirm('Have all missing nodes stopped for good? If they still run, writes will be lost.', flags);
    const forgottenIds = new Set<string>();
    const failures = new Map<string, string>();
    // Each node misses only the nodes that it has seen itself, so one node cannot speak for all.
    const activeNodes = nodes.filter(({ state }) => isActive(state));
    await askEach(activeNodes, async (node) => {
      try {
        for (const nodeId of await callNode(operator, node, { method: forgetMethod, request: { kind: 'forget' } }))
          forgottenIds.add(nodeId);
      } catch (thrown) {
        failures.set(node.nodeId, RpcError.from(thrown).message);
      }
    });
    const [forgotten, confirmed] = [[...forgottenIds].sort(), activeNodes.length - failures.size];
    const summary = `Forgot ${forgotten.join(', ') || 'no node'}: ${confirmed} of ${activeNodes.length} nodes confirmed`;
    console.log(flags.json ? jsonText({ forgotten, confirmed, unreached: [...failures.keys()] }) : lineText(summary));
    for (const [nodeId, message] of failures) console.error(lineText(`not confirmed by ${nodeId}: ${message}`));
    if (failures.size > 0) throw new ProblemFound();
  })
    .description('Say that the missing nodes have stopped for good, so that the others serve keys and writes again.')
    .option('-y, --yes', 'do not ask first');
}

interface NodeChange<TRequest, TResponse> {
  readonly method: MethodDescriptor<TRequest, TResponse>;
  readonly request: TRequest;
}

/** Looks up a node by its id, and makes a change there. */
async function changeNode<TRequest, TResponse>(
  operator: Operator,
  nodeId: string,
  change: NodeChange<TRequest, TResponse>,
): Promise<TResponse> {
  const { nodes, seenBy } = await operator.client.unary(viewMethod, '', operator.options);
  const node = nodes.find((one) => one.nodeId === nodeId);
  if (node === undefined)
    throw new RpcError(
      'NOT_FOUND',
      `${seenBy} knows no node ${nodeId}: it knows ${nodes.map((one) => one.nodeId).join(', ')}`,
    );
  return callNode(operator, node, change);
}

/**
 * Connects directly to the given node and calls `method` there. The call cannot be relayed, because
 * a node does not accept changes from other nodes.
 */
async function callNode<TRequest, TResponse>(
  { changing, identity, flags }: Operator,
  node: NodeStatus,
  { method, request }: NodeChange<TRequest, TResponse>,
): Promise<TResponse> {
  const nodeClient = await connectAsOperator(node, identity, flags);
  try {
    return await nodeClient.unary(method, request, {
      metadata: { ...changing.metadata, [TARGET_ID_KEY]: node.nodeId },
    });
  } finally {
    await nodeClient.close();
  }
}

interface ActionFlags extends ClusterFlags {
  readonly reason?: string;
  readonly yes?: true;
}

function expelCommand(): Command {
  return actionCommand('expel', ' NODE', ([nodeId = ''], { reason = '' }) => ({
    action: { kind: 'expel', nodeId, reason },
    question: `Expel ${nodeId}? The other nodes will refuse it and its certificate.`,
    done: `${nodeId} is expelled`,
  }))
    .description('Keep a node out: the others refuse its name and certificate, and use a new gossip key.')
    .option('--reason <text>', 'told to the node and written to the logs');
}

function readmitCommand(): Command {
  return actionCommand('readmit', ' NODE', ([nodeId = '']) => ({
    action: { kind: 'readmit', nodeId },
    question: `Let ${nodeId} join again?`,
    done: `${nodeId} may join again after a restart`,
  })).description('Let an expelled node join again.');
}

function rotateKeyCommand(): Command {
  return actionCommand('rotate-key', '', () => ({
    action: { kind: 'rotateKey' },
    question: 'Replace the gossip key of all nodes?',
    done: 'The gossip key was replaced',
  })).description('Replace the key that encrypts gossip.');
}

interface PlannedAction {
  readonly action: AdminAction;
  readonly question: string;
  readonly done: string;
}

function actionCommand(
  name: string,
  usage: string,
  plan: (args: readonly string[], flags: ActionFlags) => PlannedAction,
): Command {
  return operatorCommand<ActionFlags>(
    name,
    { usage, json: '{"confirmed","unreached":["…"]}' },
    async ({ client, changing, flags, args }) => {
      expectNodes(args, usage === '' ? 0 : 1);
      const { action, question, done } = plan(args, flags);
      await confirm(question, flags);
      const { confirmed, unreached } = await client.unary(actMethod, action, {
        ...changing,
        timeoutMs: ACT_TIMEOUT_MS,
      });
      if (flags.json) console.log(jsonText({ confirmed, unreached }));
      else
        console.log(
          printable(
            confirmed === 0
              ? done
              : `${done}: ${confirmed} other ${confirmed === 1 ? 'node has' : 'nodes have'} confirmed`,
          ),
        );
      if (unreached.length === 0) return;
      const advice =
        name === 'expel'
          ? 'repeat this on a second node, because a node follows only two expulsions an hour on the word of one'
          : 'they hear of it from other nodes';
      if (!flags.json) console.error(printable(`not confirmed yet by ${unreached.join(', ')}: ${advice}`));
      throw new ProblemFound();
    },
  ).option('-y, --yes', 'do not ask first');
}

/**
 * Checks that exactly `count` node ids follow the address on the command line.
 * @throws RpcError `INVALID_ARGUMENT`
 */
export function expectNodes(args: readonly string[], count: 0 | 1): void {
  if (args.length === count) return;
  const expectedText = count === 0 ? 'nothing' : 'one node';
  throw new RpcError(
    'INVALID_ARGUMENT',
    `expected ${expectedText} after the address, got ${args.join(' ') || 'nothing'}`,
  );
}

/**
 * Asks the user for confirmation, and ends the command unless the user types yes. Does nothing with
 * `--yes`, or if standard input is not a terminal.
 */
async function confirm(question: string, { yes }: ActionFlags): Promise<void> {
  if (yes || !process.stdin.isTTY) return;
  const terminal = createInterface({ input: process.stdin, output: process.stderr });
  try {
    if (!/^y(es)?$/iu.test(await terminal.question(`${printable(question)} [y/N] `))) throw new ProblemFound();
  } finally {
    terminal.close();
  }
}

/** Parses a non-negative integer from the command line. */
export function readCount(text: string): number {
  if (/^\d+$/u.test(text)) return Number(text);
  throw new InvalidArgumentError('Expected a number.');
}

/** The interval over which `rpcnet cluster stat` measures rates. */
const SAMPLE_INTERVAL_MS = 2_000;
/**
 * How many nodes are queried concurrently. The connected node relays these queries, and accepts at
 * most 8 at a time.
 */
const MAX_CONCURRENT_QUERIES = 4;
/**
 * The timeout for expel, readmit and rotate-key. It is long because the connected node sends the
 * change to every other node, and keeps trying unresponsive nodes for a while.
 */
const ACT_TIMEOUT_MS = 120_000;
