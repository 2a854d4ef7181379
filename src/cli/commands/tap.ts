import { setTimeout as sleep } from 'node:timers/promises';
import type { Command } from 'commander';
import { RpcError } from '../../base/errors/rpc-error.ts';
import { tapMethod, viewMethod } from '../../cluster/admin/admin-protocol.ts';
import type { TappedCall } from '../../rpc/meters/call-tap.ts';
import {
  activeNodeIds,
  askEach,
  type ClusterFlags,
  expectNodes,
  type Operator,
  operatorCommand,
  readCount,
} from '../operator/operator-command.ts';
import { jsonText, lineText, paintForOutput } from '../terminal/screen.ts';

interface TapFlags extends ClusterFlags {
  readonly method?: string;
  readonly node?: string;
  readonly failed?: true;
  readonly count?: number;
}

type NodeCall = TappedCall & { readonly nodeId: string };

/** `rpcnet tap`: prints the calls that the nodes of a cluster serve. */
export function tapCommand(): Command {
  return operatorCommand<TapFlags>(
    'tap',
    { json: '{"atMs","nodeId","method","from","code","ms"} for each call' },
    async (operator) => {
      expectNodes(operator.args, 0);
      const { json, count } = operator.flags;
      let printedCount = 0;
      for await (const call of followCalls(operator)) {
        console.log(json ? jsonText(call) : callText(call));
        if (++printedCount === count) return;
      }
    },
  )
    .description(
      'Print the calls in a cluster as they end: node, method, caller, outcome and time, never their content.',
    )
    .option('--method <text>', 'only methods with this text in their name')
    .option('--node <node>', 'only this node')
    .option('--failed', 'only calls that failed')
    .option('--count <number>', 'end after this many calls', readCount)
    .addHelpText('after', TAP_HELP);
}

const TAP_HELP = `
Above about 1,000 calls a second at one node, it says how many it skipped. It
does not show refused calls, and may miss those that began before it. A
cancelled call is no failure.`;

async function* followCalls({
  client,
  options,
  flags,
}: Operator & { readonly flags: TapFlags }): AsyncGenerator<NodeCall> {
  const { method = '', failed: failedOnly = false, node } = flags;
  const positionsByNode = new Map<string, number>();
  const silentNodeIds = new Set<string>();
  const readNodeCalls = async (nodeId: string): Promise<NodeCall[]> => {
    try {
      const query = { nodeId, method, failedOnly, position: positionsByNode.get(nodeId) ?? -1 };
      const { calls, skipped, next } = await client.unary(tapMethod, query, options);
      positionsByNode.set(nodeId, next);
      silentNodeIds.delete(nodeId);
      if (skipped > 0)
        console.error(lineText(`${nodeId}: skipped ${skipped} calls; choose fewer with --method or --failed`));
      return calls.map((call) => ({ ...call, nodeId }));
    } catch (error) {
      if (node !== undefined) throw error;
      if (!silentNodeIds.has(nodeId))
        console.error(lineText(`${nodeId} did not answer: ${RpcError.from(error).message}`));
      silentNodeIds.add(nodeId);
      return [];
    }
  };
  for (; ; await sleep(POLL_PAUSE_MS)) {
    const nodeIds = node === undefined ? activeNodeIds(await client.unary(viewMethod, '', options)) : [node];
    yield* (await askEach(nodeIds, readNodeCalls)).flat().sort((a, b) => a.atMs - b.atMs);
  }
}

function callText({ atMs, nodeId, method, from, code, ms }: NodeCall): string {
  const timeText = paintForOutput(new Date(atMs).toTimeString().slice(0, 8), 'quiet');
  const outcomeText = paintForOutput(lineText(code), code === 'OK' ? 'good' : 'bad');
  return `${timeText} ${ms.toFixed(1).padStart(8)} ms  ${lineText(`${from} > ${nodeId}  ${method}`)}  ${outcomeText}`;
}

const POLL_PAUSE_MS = 500;
