// What a run measures and for how long, from the command line.
import { existsSync } from 'node:fs';
import { delimiter, join, resolve } from 'node:path';
import { parseArgs } from 'node:util';
import { CONTENDERS, type Contender } from './contenders.ts';
import { PARTS, type Part } from './figures.ts';
import { DEFAULT_SCENARIOS, parseScenarios, type Scenario } from './replay/scenarios.ts';

export interface Plan {
  readonly parts: readonly Part[];
  readonly contenders: readonly Contender[];
  readonly scenarios: readonly Scenario[];
  /** Of the first round; each further round takes the next. */
  readonly seed: number;
  readonly isQuick: boolean;
  readonly serverCount: number;
  /** Each part has its own default for these four. */
  readonly rounds: number | undefined;
  readonly seconds: number | undefined;
  readonly together: number | undefined;
  readonly streams: number | undefined;
  readonly profileFolder: string | undefined;
}

export const USAGE = `Usage: npm run bench -- routers [cost] [chat] [faults] [saturation] [--only A,B] [--rounds N] [--seconds N]
                                [--together N] [--streams N] [--workloads NAME[:two][:restart][:capacity][:fallback],...] [--trace FILE]... [--seed N] [--profile DIR] [--quick]`;

const ALIASES = new Map([
  ['server-no-capacity', 'server'],
  ['sidecars-no-capacity', 'sidecars'],
]);

/** Prints a line for each peer that is not installed. @throws Error for an unknown name or option, or a bad number or trace */
export function parsePlan(args: string[]): Plan {
  const text = { type: 'string' } as const;
  const options = {
    only: text,
    rounds: text,
    seconds: text,
    together: text,
    streams: text,
    profile: text,
    quick: { type: 'boolean' },
  } as const;
  const replayOptions = { workloads: text, trace: { ...text, multiple: true }, seed: text } as const;
  const { values, positionals } = parseArgs({
    args,
    options: { ...options, ...replayOptions },
    allowPositionals: true,
  });
  const allIds = CONTENDERS.map(({ id }) => id);
  const parts = choose(PARTS, positionals);
  const ids = choose(allIds, values.only?.split(',').map((id) => ALIASES.get(id) ?? id) ?? []);
  const contenders = CONTENDERS.filter(
    ({ id, parts: own }) => ids.includes(id) && own.some((part) => parts.includes(part)),
  );
  if (contenders.length === 0) throw new Error(`None of ${ids.join(', ')} takes part in ${parts.join(' or ')}`);
  if ((values.trace || values.workloads) && !parts.includes('chat'))
    throw new Error('--trace and --workloads need the part chat');
  if (values.streams && !parts.includes('saturation')) throw new Error('--streams needs the part saturation');
  const defaults = values.quick ? ['short-chat'] : DEFAULT_SCENARIOS;
  return {
    parts,
    scenarios: parseScenarios(values.workloads?.split(',') ?? (values.trace ? [] : defaults), values.trace ?? []),
    seed: parseCount('--seed', values.seed) ?? 1,
    isQuick: values.quick ?? false,
    serverCount: values.quick ? 2 : 4,
    rounds: parseCount('--rounds', values.rounds),
    seconds: parseCount('--seconds', values.seconds),
    together: parseCount('--together', values.together),
    streams: parseCount('--streams', values.streams),
    profileFolder: values.profile === undefined ? undefined : resolve(values.profile),
    contenders: contenders.filter(isInstalled),
  };
}

export function toBatches<T>(items: readonly T[], size: number): T[][] {
  return Array.from({ length: Math.ceil(items.length / size) }, (_, index) =>
    items.slice(index * size, (index + 1) * size),
  );
}

function choose<T extends string>(known: readonly T[], names: readonly string[]): readonly T[] {
  const unknown = names.find((name) => !known.includes(name as T));
  if (unknown !== undefined) throw new Error(`Expected one of ${known.join(', ')}, got "${unknown}"`);
  return names.length === 0 ? known : known.filter((name) => names.includes(name));
}

function parseCount(option: string, text: string | undefined): number | undefined {
  if (text === undefined) return undefined;
  if (!/^[1-9]\d{0,8}$/.test(text))
    throw new Error(`${option} takes a whole number from 1 to 999999999, got "${text}"`);
  return Number(text);
}

function isInstalled({ id, needs }: Contender): boolean {
  if (
    needs === undefined ||
    (process.env.PATH ?? '').split(delimiter).some((folder) => existsSync(join(folder, needs)))
  )
    return true;
  console.log(`Skipped ${id}: ${needs} is not on the PATH.`);
  return false;
}
