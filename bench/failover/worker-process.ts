import { setTimeout as sleep } from 'node:timers/promises';
import { type ClusterNode, joinCluster } from '../../src/cluster.ts';
import { answerCommands } from '../shared/answer-commands.ts';
import type { BenchIdentity } from '../shared/contender.ts';
import { failoverService } from './service.ts';

/** What a worker of `npm run bench -- failover` is told. */
export type FailoverCommand =
  | { readonly kind: 'start'; readonly nodeId: string; readonly identity: BenchIdentity; readonly seed: string }
  /** Accepts calls and never answers them. Returns how many it has treated like this. */
  | { readonly kind: 'hang' }
  | { readonly kind: 'stop' };

let node: ClusterNode | undefined;
let unanswered: number | undefined;

answerCommands<FailoverCommand>(async (command) => {
  if (command.kind === 'stop') return node?.close();
  if (command.kind === 'hang') {
    unanswered ??= 0;
    return unanswered;
  }
  const { nodeId, identity, seed } = command;
  const service = failoverService.implement({
    async work(ms, { signal }) {
      if (unanswered === undefined) return sleep(ms);
      unanswered++;
      await sleep(3_600_000, undefined, { signal });
    },
    async *count(first, { closing }) {
      for (let number = first; ; number++) {
        await sleep(10);
        closing.throwIfAborted();
        yield { number, nodeId };
      }
    },
  });
  node = await joinCluster({ nodeId, identity, seeds: [seed], tags: { role: 'worker' }, services: [service] });
});
