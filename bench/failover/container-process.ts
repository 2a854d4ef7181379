import { answerCommands } from '../shared/answer-commands.ts';
import { type HostSettings, type Item, machineTimeMs } from './library.ts';

/** `call` starts a stream and a long call at one worker, and returns that worker. `report` waits for the {@link Observations}. */
export type ContainerCommand = HostSettings & { readonly kind: 'serve' | 'call' | 'report' };

export interface Observations {
  readonly streamResumedAt: number;
  readonly callFailedAt: number;
}

let observations: Promise<Observations> | undefined;

answerCommands<ContainerCommand>(async (command) => {
  if (command.kind === 'report') return observations;
  const library = await (command.library === 'grpc-js' ? import('./grpc-host.ts') : import('./rpcnet-host.ts'));
  if (command.kind === 'serve') return library.serve(command);
  const caller = await library.connect(command);
  const items = caller.count();
  const { nodeId } = (await items.next()).value as Item;
  const failure = caller.wait(nodeId).then(() => Promise.reject(new Error('The long call succeeded')), machineTimeMs);
  observations = Promise.all([readUntilResumed(items, nodeId), failure]).then(([streamResumedAt, callFailedAt]) => ({
    streamResumedAt,
    callFailedAt,
  }));
  return nodeId;
});

async function readUntilResumed(items: AsyncIterable<Item>, firstWorker: string): Promise<number> {
  let expected = 1;
  for await (const { number, nodeId } of items) {
    if (number !== expected) throw new Error(`Expected item ${expected}, got ${number}`);
    if (nodeId !== firstWorker) return machineTimeMs();
    expected++;
  }
  throw new Error('The stream has ended');
}
