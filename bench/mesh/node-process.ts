// The caller or one service of a mesh.
import { answerCommands } from '../shared/answer-commands.ts';
import { runClosedLoop } from '../shared/closed-loop.ts';
import { RoundProfiler } from '../shared/round-profiler.ts';
import { type Library, type MeshNode, type NodeSettings, placeChecked } from './shop.ts';

export type NodeCommand =
  /** Returns the address of the process. */
  | { readonly kind: 'join'; readonly library: Library; readonly settings: NodeSettings }
  /** Returns a `Measurement`. */
  | { readonly kind: 'call'; readonly inFlight: number; readonly ms: number }
  /** Makes this many requests, and returns the milliseconds that they took. */
  | { readonly kind: 'count'; readonly inFlight: number; readonly requests: number }
  /** Returns a `Usage`. */
  | { readonly kind: 'usage' }
  | { readonly kind: 'resumeProfile' }
  | { readonly kind: 'pauseProfile' }
  /** Writes what was sampled since the last such command. */
  | { readonly kind: 'writeProfile'; readonly path: string };

/** Totals since the process started. */
export interface Usage {
  /** User and system time of all threads. */
  readonly cpuUs: number;
  readonly handledCalls: number;
}

const profiler = new RoundProfiler();
let node: MeshNode;
let handledCalls = 0;
let lastOrderId = 0;

answerCommands<NodeCommand>(async (command) => {
  switch (command.kind) {
    case 'join': {
      // Each process loads only its own library: a larger heap changes how often V8 collects garbage.
      const { joinMesh }: typeof import('./rpcnet-node.ts') = await import(`./${command.library}-node.js`);
      node = await joinMesh(command.settings, () => void handledCalls++);
      return node.address;
    }
    case 'call':
      return runClosedLoop(() => placeChecked(node, ++lastOrderId), command.inFlight, command.ms);
    case 'count': {
      const [begunAt, last] = [performance.now(), lastOrderId + command.requests];
      const keepOneOpen = async (): Promise<void> => {
        while (lastOrderId < last) await placeChecked(node, ++lastOrderId);
      };
      await Promise.all(Array.from({ length: command.inFlight }, keepOneOpen));
      return performance.now() - begunAt;
    }
    case 'usage': {
      const { user, system } = process.cpuUsage();
      return { cpuUs: user + system, handledCalls } satisfies Usage;
    }
    case 'resumeProfile':
      return profiler.resume();
    case 'pauseProfile':
      return profiler.pause();
    case 'writeProfile':
      return profiler.write(command.path);
  }
});
