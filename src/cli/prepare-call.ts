import { readFileSync } from 'node:fs';
import { type Command, InvalidArgumentError } from 'commander';
import { printable } from '../codegen/diagnostic.ts';
import { RpcError } from '../errors/rpc-error.ts';
import type { CallOptions } from '../rpc/channel.ts';
import type { Client } from '../rpc/client.ts';
import type { Metadata } from '../wire/metadata.ts';
import { layoutMethod, type ServedLayout } from '../wire/method-layout.ts';
import { type ConnectionFlags, withConnectionOptions } from './connect.ts';
import { readRequest } from './read-request.ts';

/** What a command line says about calls. */
export interface PreparedCallFlags extends ConnectionFlags {
  readonly header?: Metadata;
  readonly timeout?: number;
}

/** Adds the options of commands that call any method. */
export function withCallOptions(command: Command): Command {
  return withConnectionOptions(command)
    .option('-H, --header <key:value>', 'metadata for the handler; may be given several times', readHeader)
    .option('--timeout <duration>', 'for example 500ms or 2s (default: 30s, none for streams)', readDuration);
}

export function callOptions({ header, timeout }: PreparedCallFlags): CallOptions {
  return { ...(header === undefined ? {} : { metadata: header }), ...(timeout === undefined ? {} : { timeoutMs: timeout }) };
}

/** Asks a server how a method is called. @throws RpcError `UNIMPLEMENTED`, with the methods that there are. */
export async function findMethod(client: Client, name: string): Promise<ServedLayout> {
  const served = await client.unary(layoutMethod, name);
  if (served !== undefined) return served;
  const names = (await client.methods()).map((method) => method.name).filter((one) => !one.startsWith('rpcnet.'));
  const shown = names.length === 0 ? 'no methods' : `${names.slice(0, MAX_NAMES).join(', ')}${names.length > MAX_NAMES ? ', …' : ''}`;
  throw new RpcError('UNIMPLEMENTED', printable(`${client.address} has no ${name}; it has ${shown}`));
}

/** Turns the arguments after a method into its request. */
export function readArguments(args: readonly string[], { layout }: ServedLayout): unknown {
  const given = args[0] === '-' ? [readFileSync(0, 'utf8')] : args;
  if (layout !== undefined) return readRequest(given, layout, readFileSync);
  const [text = ''] = given;
  return text.startsWith('@') ? readFileSync(text.slice(1)) : Buffer.from(text);
}

function readHeader(text: string, before: Metadata = {}): Metadata {
  const match = /^([^:\s]+):\s*(.*)$/su.exec(text);
  if (match === null) throw new InvalidArgumentError('Expected key:value.');
  return { ...before, [match[1] as string]: match[2] as string };
}

function readDuration(text: string): number {
  const match = /^(\d+(?:\.\d+)?)(ms|s|m)$/u.exec(text);
  if (match === null) throw new InvalidArgumentError('Expected a duration such as 500ms, 2s or 1m.');
  return Number(match[1]) * { ms: 1, s: 1_000, m: 60_000 }[match[2] as 'ms' | 's' | 'm'];
}

const MAX_NAMES = 20;
