// Which workloads a run replays, and in which modes: the meaning of --workloads and --trace.
import { parse } from 'node:path';
import { GENERATED } from './generated.ts';
import { readTrace } from './trace-file.ts';
import { fromTrace } from './trace-workload.ts';
import type { Workload } from './workload.ts';

export interface Modes {
  readonly routerCount: number;
  /** The first router is replaced halfway. */
  readonly hasRestart: boolean;
  /** Routers are told the slots of a server, if they have such a setting. */
  readonly hasCapacity: boolean;
}

export interface Scenario extends Modes {
  /** A workload with its modes, such as `agent-chat:two`. */
  readonly name: string;
  /** RpcNet has the last server as its fallback. */
  readonly hasFallback: boolean;
  createWorkload(seed: number): Workload;
}

const MODES = ['two', 'restart', 'capacity', 'fallback'];
export const DEFAULT_SCENARIOS: readonly string[] = [
  ...GENERATED.keys(),
  'one-slow:capacity',
  'one-slow:fallback',
  'agent-chat:two',
  'agent-chat:restart',
];

/** A trace is named after its file, and runs without modes unless `names` has it. @throws Error for a bad name, mode or file */
export function parseScenarios(names: readonly string[], traceFiles: readonly string[]): Scenario[] {
  const workloads = new Map(GENERATED);
  const unlisted: string[] = [];
  for (const file of traceFiles) {
    const rows = readTrace(file);
    const trace = parse(file)
      .name.replace(/_trace$/, '')
      .replace(/[:,]/g, '-');
    if (workloads.has(trace))
      throw new Error(`Two workloads are named "${trace}". Rename ${file}, or give it only once.`);
    workloads.set(trace, (seed) => fromTrace(rows, seed));
    if (!names.some((name) => name.split(':')[0] === trace)) unlisted.push(trace);
  }
  return [...new Set([...unlisted, ...names])].map((name) => {
    const [workload = '', ...modes] = name.split(':');
    const createWorkload = workloads.get(workload);
    if (!createWorkload)
      throw new Error(
        `Expected one of ${[...workloads.keys()].join(', ')}, got "${workload}". Add a trace with --trace FILE.`,
      );
    const unknown = modes.find((mode) => !MODES.includes(mode));
    if (unknown !== undefined)
      throw new Error(`Expected one of the modes ${MODES.join(', ')}, got "${unknown}" in "${name}"`);
    return {
      name,
      createWorkload,
      routerCount: modes.includes('two') ? 2 : 1,
      hasRestart: modes.includes('restart'),
      hasCapacity: modes.includes('capacity') || modes.includes('fallback'),
      hasFallback: modes.includes('fallback'),
    };
  });
}
