import { createInterface } from 'node:readline/promises';
import type { Command } from 'commander';
import { RpcError } from '../../base/errors/rpc-error.ts';
import {
  type AdminAction,
  actMethod,
  drillMethod,
  forgetMethod,
  type NodeStatus,
  tagMethod,
  viewMethod,
} from '../../cluster/admin/admin-protocol.ts';
import type { DrillOptions } from '../../cluster/admin/drill.ts';
import { tagsText } from '../../cluster/admin/event-text.ts';
import { TARGET_ID_KEY } from '../../cluster/security/peer-guard.ts';
import type { MethodDescriptor } from '../../codecs/layout/method.ts';
import { printable } from '../../codegen/sources/diagnostic.ts';
import { isActive, type Tags } from '../../gossip/swim/node-info.ts';
import { connectAsOperator, readTag } from '../operator/operator.ts';
import {
  askEach,
  type ClusterFlags,
  expectNodes,
  type Operator,
  operatorCommand,
  readCount,
} from '../operator/operator-command.ts';
import { ProblemFound } from '../terminal/run-command.ts';
import { jsonText, lineText } from '../terminal/screen.ts';

export function tagCommand(): Command {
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

export function drillCommand(): Command {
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

export function forgetCommand(): Command {
  const json = '{"forgotten":["…"],"confirmed","unreached":["…"]}';
  return operatorCommand<ActionFlags>('forget', { json }, async (operator) => {
    const { client, options, flags, args } = operator;
    expectNodes(args, 0);
    const { nodes } = await client.unary(viewMethod, '', options);
    await confirm('Have all failed nodes stopped for good? If they still run, writes will be lost.', flags);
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
    const forgotten = [...forgottenIds].sort();
    const confirmed = activeNodes.length - failures.size;
    const summary = `Forgot ${forgotten.join(', ') || 'no node'}: ${confirmed} of ${activeNodes.length} nodes confirmed`;
    console.log(flags.json ? jsonText({ forgotten, confirmed, unreached: [...failures.keys()] }) : lineText(summary));
    for (const [nodeId, message] of failures) console.error(lineText(`not confirmed by ${nodeId}: ${message}`));
    if (failures.size > 0) throw new ProblemFound();
  })
    .description(
      'Say that the failed nodes have stopped for good: they count as departed, and the others serve keys and writes again.',
    )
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

export function expelCommand(): Command {
  return actionCommand('expel', ' NODE', ([nodeId = ''], { reason = '' }) => ({
    action: { kind: 'expel', nodeId, reason },
    question: `Expel ${nodeId}? The other nodes will refuse it and its certificate.`,
    done: `${nodeId} is expelled`,
  }))
    .description('Keep a node out: the others refuse its name and certificate, and use a new gossip key.')
    .option('--reason <text>', 'told to the node and written to the logs');
}

export function readmitCommand(): Command {
  return actionCommand('readmit', ' NODE', ([nodeId = '']) => ({
    action: { kind: 'readmit', nodeId },
    question: `Let ${nodeId} join again?`,
    done: `${nodeId} may join again after a restart`,
  })).description('Let an expelled node join again.');
}

export function rotateKeyCommand(): Command {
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

/**
 * The timeout for expel, readmit and rotate-key. It is long because the connected node sends the
 * change to every other node, and keeps trying unresponsive nodes for a while.
 */
const ACT_TIMEOUT_MS = 120_000;
