/** A worker with the service of `sick-service.ts` in two threads. Prints `"up"` when it has joined, and closes at SIGTERM. */
import { joinCluster } from '../../../src/cluster.ts';
import { threaded } from '../../../src/index.ts';
import { scenarioInput } from '../child-scenario.ts';
import { sickService } from './sick-service.ts';

const { book, ...options } = scenarioInput() as {
  book: string;
  identity: { cert: string; key: string; ca: string };
  seeds: string[];
};
const services = [
  threaded(sickService(book), new URL('./sick-service.js', import.meta.url), { threads: 2, data: book }),
];
await joinCluster({ ...options, tags: { role: 'worker' }, services });
process.stdout.write('"up"\n');
