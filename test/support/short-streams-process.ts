/** Makes many streams of one item, and prints how many bytes each has left in the old generation of the heap. */
import { type JoinOptions, joinCluster } from '../../src/cluster.ts';
import { Client, rawMethod } from '../../src/index.ts';
import { scenarioInput } from './child-scenario.ts';
import { promotedBytes } from './old-generation.ts';

const { identity, through } = scenarioInput() as Required<Pick<JoinOptions, 'identity'>> & {
  through: 'a client' | 'a pool';
};
const method = rawMethod('Feed.one', 'serverStreaming');
const ITEM = new Uint8Array(64);
const STREAMS = 60_000;

async function* handle(): AsyncGenerator<Uint8Array> {
  yield ITEM;
}

const options = { identity, listen: '127.0.0.1:0', closeOnSignal: false as const };
const services = [{ name: 'Feed', methods: [{ kind: 'serverStreaming' as const, method, handle }] }];
const worker = await joinCluster({ ...options, nodeId: 'worker', tags: { role: 'worker' }, services });
const address = worker.server.address as string;
const caller = await joinCluster({ ...options, nodeId: 'caller', seeds: [address] });
const channel = through === 'a pool' ? caller.workers.channel() : await Client.connect(address, identity as object);

async function readStreams(count: number): Promise<void> {
  let left = count;
  const read = async (): Promise<void> => {
    while (left-- > 0)
      for await (const item of channel.stream(method, ITEM, left % 2 === 0 ? undefined : { timeoutMs: 60_000 }))
        if (item.length !== ITEM.length) throw new Error('a wrong item');
  };
  await Promise.all(Array.from({ length: 64 }, read));
}

console.log(Math.round((await promotedBytes(() => readStreams(STREAMS))) / STREAMS));
process.exit();
