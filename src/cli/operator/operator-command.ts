import { Command, InvalidArgumentError } from 'commander';
import { RpcError } from '../../base/errors/rpc-error.ts';
import type { ClusterStatus } from '../../cluster/admin/admin-protocol.ts';
import { isActive } from '../../gossip/swim/node-info.ts';
import type { CallOptions } from '../../rpc/calls/channel.ts';
import type { Client } from '../../rpc/client/client.ts';
import type { ClientOptions } from '../../rpc/client/client-options.ts';
import { type ConnectionFlags, readIdentity, splitAddress, withConnectionOptions } from './connect.ts';
import { connectAsOperator, type OperatorFlags, operatorOptions } from './operator.ts';

export interface ClusterFlags extends ConnectionFlags, OperatorFlags {
  readonly json?: true;
}

/**
 * The context of a cluster command: a client connected to one node, and the operator's credentials.
 */
export interface Operator {
  readonly client: Client;
  readonly options: CallOptions;
  /**
   * The options for calls that change the cluster. These options identify the caller as the
   * wildcard node `*`.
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

/** Returns the ids of the alive and suspect nodes, which are the nodes that may respond. */
export function activeNodeIds({ nodes }: ClusterStatus): readonly string[] {
  return nodes.filter(({ state }) => isActive(state)).map(({ nodeId }) => nodeId);
}

/** Calls `ask` for each node, a few at a time. The results are in the order of `nodes`. */
export async function askEach<TNode, T>(
  nodes: readonly TNode[],
  ask: (node: TNode) => Promise<T>,
): Promise<readonly T[]> {
  const responses: T[] = [];
  // The concurrent loops share this iterator, so each node is asked once.
  const pendingNodes = nodes.entries();
  const askNextNodes = async (): Promise<void> => {
    for (const [index, node] of pendingNodes) {
      responses[index] = await ask(node);
    }
  };
  await Promise.all(Array.from({ length: MAX_CONCURRENT_QUERIES }, askNextNodes));
  return responses;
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

/** Parses a non-negative integer from the command line. */
export function readCount(text: string): number {
  if (/^\d+$/u.test(text)) return Number(text);
  throw new InvalidArgumentError('Expected a number.');
}

/**
 * How many nodes are queried concurrently. The connected node relays these queries, and accepts at
 * most 8 at a time.
 */
const MAX_CONCURRENT_QUERIES = 4;
