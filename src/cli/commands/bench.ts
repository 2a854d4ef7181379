import { networkInterfaces } from 'node:os';
import { setTimeout as sleep } from 'node:timers/promises';
import { Command, InvalidArgumentError, Option } from 'commander';
import { RpcError } from '../../base/errors/rpc-error.ts';
import { parseAddress } from '../../base/util/address.ts';
import { ByteWriter } from '../../base/util/byte-writer.ts';
import type { Tags } from '../../cluster/swim/node-info.ts';
import { printable } from '../../codegen/diagnostic.ts';
import type { CallOptions } from '../../rpc/channel.ts';
import type { Client } from '../../rpc/client/client.ts';
import { toDynamicMethod } from '../../rpc/wire/dynamic/dynamic-method.ts';
import { type MethodDescriptor, rawMethod } from '../../rpc/wire/method.ts';
import { BenchResult, figureLines, readLimits } from '../bench-result.ts';
import { readIdentity, splitAddress } from '../connect.ts';
import { expectNode, findWorkers, readTag } from '../operator.ts';
import { callOptions, findMethod, type PreparedCallFlags, readArguments, withCallOptions } from '../prepare-call.ts';
import { ProblemFound } from '../run-command.ts';
import { jsonText } from '../screen.ts';

interface BenchFlags extends PreparedCallFlags {
  readonly rate?: number;
  readonly inFlight: number;
  readonly seconds: number;
  readonly connections: number;
  readonly transport: 'auto' | 'quic' | 'tls';
  readonly to?: Tags;
  readonly failIf?: ReturnType<typeof readLimits>;
  readonly yes?: true;
  readonly json?: true;
}

/** `rpcnet bench`: calls a method again and again, and says how long the calls took. */
export function benchCommand(): Command {
  return withCallOptions(new Command('bench'))
    .description(
      'Measure how long calls take and how many are possible. Exit code 1: a limit of --fail-if was crossed.',
    )
    .usage('[options] ADDRESS Service.method [name=value ... | JSON | -]')
    .argument('[arguments...]')
    .addOption(
      new Option('--rate <calls>', 'calls to begin each second, however long they take')
        .argParser(readNumber)
        .conflicts('inFlight'),
    )
    .option('--in-flight <calls>', 'calls under way at any time, without --rate', readWhole, 64)
    .option('--seconds <seconds>', 'how long it lasts', readNumber, 10)
    .option('--connections <number>', 'connections to each server', readWhole, 1)
    .addOption(
      new Option('--transport <name>', 'what carries the calls; auto is the default of clients')
        .choices(['auto', 'quic', 'tls'])
        .default('auto'),
    )
    .option(
      '--to <key=value>',
      'call all nodes with this tag, found through the one at ADDRESS; may be given several times',
      readTag,
    )
    .option(
      '--fail-if <limits>',
      "for example 'p99>50ms,failed>0.1%,rate<1000'; also p50, p90, p99.9 and slowest",
      readLimits,
    )
    .option('-y, --yes', 'also call servers on other machines')
    .option(
      '--json',
      'print JSON: {"calls", "callsPerSecond", "failedShare", "p50Ms", "p90Ms", "p99Ms", "p999Ms", "slowestMs", "outcomes"}',
    )
    .addHelpText('after', BENCH_HELP)
    .action(runBench);
}

const BENCH_HELP = `
With --rate, a call is timed from when it was due, so the figures show all calls
that a slow server has held up.

Examples:
  rpcnet bench 127.0.0.1:4000 GreetingService.greet name=Ada
  rpcnet bench 127.0.0.1:4000 GreetingService.greet name=Ada --rate 2000
  rpcnet bench 127.0.0.1:4000 GreetingService.greet --fail-if 'p99>50ms'`;

async function runBench(args: readonly string[], flags: BenchFlags): Promise<void> {
  const { address, rest } = splitAddress(args);
  const [name, ...request] = rest;
  if (name === undefined)
    throw new RpcError('INVALID_ARGUMENT', `expected a method after ${address}; rpcnet methods ${address} lists them`);
  const identity = await readIdentity(flags);
  const targets = flags.to === undefined ? [{ address }] : await findWorkers(address, identity, flags.to);
  const foreign = targets.find((target) => !isHere(target.address));
  if (foreign !== undefined && !flags.yes)
    throw new RpcError(
      'FAILED_PRECONDITION',
      `${foreign.address} is on another machine, and this can overload it: add --yes if it may`,
    );
  const [{ Client }, { guardedTransport }, { chooseTransport, resolveRuntime }] = await Promise.all([
    import('../../rpc/client/client.ts'),
    import('../../rpc/client/connection-pool.ts'),
    import('../../rpc/runtime.ts'),
  ]);
  const transport = chooseTransport(flags.transport, resolveRuntime({}));
  const clients = targets.flatMap((target) => {
    const guarded = 'nodeId' in target ? guardedTransport(transport, expectNode(target, identity)) : transport;
    return Array.from(
      { length: flags.connections },
      () => new Client(target.address, { ...identity, transport: guarded, whenDisconnected: 'fail' }),
    );
  });
  try {
    await Promise.all(clients.map((client) => client.connect()));
    await benchMethod(clients, { name, request }, flags);
  } finally {
    await Promise.all(clients.map((client) => client.close()));
  }
}

async function benchMethod(
  clients: readonly Client[],
  { name, request: args }: { readonly name: string; readonly request: readonly string[] },
  flags: BenchFlags,
): Promise<void> {
  const [client] = clients as readonly [Client];
  const served = await findMethod(client, name);
  const { kind } = served.method;
  if (kind === 'clientStreaming' || kind === 'bidirectional')
    throw new RpcError(
      'INVALID_ARGUMENT',
      `${name} takes a stream of requests, and bench only calls methods that take one`,
    );
  const writer = new ByteWriter(1_024);
  toDynamicMethod(served).request.encode(readArguments(args, served, flags), writer);
  const request = writer.take();
  const { rate, inFlight, seconds } = flags;
  if (!flags.json) {
    const where = clients.length === 1 ? client.address : `${clients.length} connections`;
    const load = rate === undefined ? `${inFlight} calls in flight` : `${rate} calls a second`;
    console.log(
      printable(
        `${name} at ${where} over ${client.connection?.protocol?.toUpperCase()}: ${load} for ${seconds} s, ${request.length} bytes each\n`,
      ),
    );
  }
  const result = new BenchResult();
  const stop = new AbortController();
  // Interrupted, it shows what there is.
  process.once('SIGINT', () => stop.abort());
  const call = callEach(clients, { method: rawMethod(name, kind), request, options: callOptions(flags), result });
  const startedAt = performance.now();
  const cpuBefore = process.cpuUsage();
  const span = { ms: 1_000 * seconds, signal: stop.signal };
  await (rate === undefined ? keepInFlight(inFlight, span, call) : beginAtRate(rate, span, call));
  const elapsedMs = performance.now() - startedAt;
  const figures = result.figures(elapsedMs / 1_000);
  console.log(flags.json ? jsonText(figures) : printable(figureLines(figures).join('\n')));
  const { user, system } = process.cpuUsage(cpuBefore);
  if (user + system > 900 * elapsedMs)
    console.error(
      'This command needed a whole processor core: the server may be able to do more. Run several at the same time to find out.',
    );
  const crossed = flags.failIf?.(figures) ?? [];
  for (const line of crossed) console.error(line);
  if (crossed.length > 0) throw new ProblemFound();
}

/**
 * Makes a call that was due at this time, and notes how long it took from then on. Never rejects.
 */
type TimedCall = (dueAt: number) => Promise<void>;

/** For how long, unless it is ended earlier. */
interface Span {
  readonly ms: number;
  readonly signal: AbortSignal;
}

/** Makes calls that take turns between the clients. */
function callEach(
  clients: readonly Client[],
  {
    method,
    request,
    options,
    result,
  }: {
    readonly method: MethodDescriptor<Uint8Array, Uint8Array>;
    readonly request: Uint8Array;
    readonly options: CallOptions;
    readonly result: BenchResult;
  },
): TimedCall {
  let turn = 0;
  return async (dueAt) => {
    const client = clients[turn++ % clients.length] as Client;
    let error: RpcError | undefined;
    try {
      if (method.kind === 'unary') await client.unary(method, request, options);
      else for await (const _ of client.stream(method, request, options));
    } catch (thrown) {
      error = RpcError.from(thrown);
    }
    result.note(performance.now() - dueAt, error);
  };
}

/** Begins a call whenever another one ends. */
async function keepInFlight(count: number, { ms, signal }: Span, call: TimedCall): Promise<void> {
  const endAt = performance.now() + ms;
  const keepOne = async (): Promise<void> => {
    for (let now = performance.now(); now < endAt && !signal.aborted; now = performance.now()) await call(now);
  };
  await Promise.all(Array.from({ length: count }, keepOne));
}

/** Begins calls at an even pace, whether or not earlier ones have ended. */
async function beginAtRate(rate: number, { ms, signal }: Span, call: TimedCall): Promise<void> {
  const startedAt = performance.now();
  const total = Math.ceil((rate * ms) / 1_000);
  const calls: Promise<void>[] = [];
  while (calls.length < total && !signal.aborted) {
    const now = performance.now();
    for (let dueAt = startedAt; calls.length < total; ) {
      dueAt = startedAt + (1_000 * calls.length) / rate;
      if (dueAt > now) break;
      // A timer is not exact, which is no fault of the server.
      calls.push(call(now - dueAt < TIMER_MS ? now : dueAt));
    }
    await sleep(1);
  }
  await Promise.all(calls);
}

/** Whether an address is that of this machine. */
function isHere(address: string): boolean {
  const host = parseAddress(address)?.host ?? '';
  const own = Object.values(networkInterfaces()).flatMap((addresses = []) => addresses.map((one) => one.address));
  return host === 'localhost' || host.startsWith('127.') || own.includes(host);
}

function readNumber(text: string): number {
  const number = Number(text);
  if (number > 0 && Number.isFinite(number)) return number;
  throw new InvalidArgumentError('Expected a number above 0.');
}

function readWhole(text: string): number {
  if (/^[1-9]\d*$/u.test(text)) return Number(text);
  throw new InvalidArgumentError('Expected a whole number of at least 1.');
}

const TIMER_MS = 2;
