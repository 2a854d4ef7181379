import { Command } from 'commander';
import { RpcError } from '../../base/errors/rpc-error.ts';
import { viewMethod, watchMethod } from '../../cluster/admin/admin-protocol.ts';
import { eventText } from '../../cluster/admin/event-text.ts';
import type { Tags } from '../../gossip/swim/node-info.ts';
import type { CallOptions } from '../../rpc/calls/channel.ts';
import type { Client } from '../../rpc/client/client.ts';
import { type CheckedNode, countOf, nodeRows, problemsIn, summaryText } from '../operator/cluster-text.ts';
import { createDefinitionReader, definitionNotes, nodesWithSharedServices } from '../operator/definition-check.ts';
import { hasTags, readTag } from '../operator/operator.ts';
import { activeNodeIds, askEach, type ClusterFlags, operatorCommand, readCount } from '../operator/operator-command.ts';
import { ProblemFound } from '../terminal/run-command.ts';
import { jsonText, lineText, paintForOutput, tableLines } from '../terminal/screen.ts';
import {
  drillCommand,
  expelCommand,
  forgetCommand,
  readmitCommand,
  rotateKeyCommand,
  tagCommand,
} from './cluster-changes.ts';
import { statCommand } from './cluster-stat.ts';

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
  rpcnet cluster forget 127.0.0.1:4001                        say that the failed nodes have stopped for good
  rpcnet cluster expel 127.0.0.1:4001 worker-7 --reason sold  keep a node out for good
  rpcnet cluster readmit 127.0.0.1:4001 worker-7              let it join again
  rpcnet cluster rotate-key 127.0.0.1:4001                    replace the gossip key`;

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
