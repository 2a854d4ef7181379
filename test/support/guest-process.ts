/** Programs that join a cluster to call its workers. Each prints `"up"` when it is ready for its signal. */
import { once } from 'node:events';
import { setTimeout as sleep } from 'node:timers/promises';
import { type JoinOptions, joinCluster } from '../../src/cluster.ts';
import { defineService, RpcError } from '../../src/index.ts';
import { startGateway } from '../../src/models.ts';
import { codeOf, scenarioInput } from './child-scenario.ts';

const { program, ...options } = scenarioInput() as JoinOptions & { program: string };
const print = (text: string): void => void process.stdout.write(`${JSON.stringify(text)}\n`);
const setups: Record<string, JoinOptions['setup']> = {
  loading: () => sleep(600_000, print('up')),
  warmingUp: async ({ workers }) => {
    print('up');
    for (;;) await workers.callWorker('Work.echo', Buffer.of(1));
  },
};
const node = await joinCluster({ ...options, setup: setups[program] });
const { workers } = node;
const call = (): Promise<string> => codeOf(workers.callWorker('Work.echo', Buffer.of(1)));
const another = { ...options, nodeId: `${options.nodeId}-2` };

const programs: Record<string, () => unknown> = {
  exit: () => process.exit(3),
  exitInListener: () => {
    node.cluster.subscribe(() => process.exit(3));
    print('up');
  },
  batch: async () => {
    print('up');
    while ((await call()) === 'no error');
  },
  batchWithExit: async () => {
    await programs.batch?.();
    process.exit(0);
  },
  uncaughtRefusal: async () => {
    process.once('beforeExit', () => sleep(20, 'cleaned up').then(print));
    print('up');
    for (;;) await workers.callWorker('Work.echo', Buffer.of(1));
  },
  floatingRefusals: () => {
    void programs.uncaughtRefusal?.();
    void (async () => {
      for (;;) await workers.callWorker('Work.echo', Buffer.of(1));
    })();
  },
  uncaughtCancellation: async () => {
    process.once('beforeExit', () => sleep(20, 'cleaned up').then(print));
    const waiting = workers.callWorker('Work.hang', Buffer.of(1));
    print('up');
    await waiting;
  },
  uncaughtBug: async () => {
    await programs.batch?.();
    throw new TypeError('a bug of the program');
  },
  unrelatedCancellation: async () => {
    await programs.batch?.();
    throw new RpcError('CANCELLED', 'a bug of the program');
  },
  crashingWorker: async () => {
    const services = [defineService('Idle', { run: {} }).implement({ run: () => undefined })];
    const worker = await joinCluster({ ...another, services });
    worker.server.onClose(() => {
      void workers.callWorker('Work.hang', Buffer.of(1), undefined, { signal: AbortSignal.abort() });
      return sleep(50);
    });
    print('up');
  },
  hangingTask: () => {
    node.server.onClose(() => undefined);
    node.server.onClose(() => new Promise(() => undefined));
    print('up');
  },
  drain: async () => {
    await call();
    const signalled = once(process, 'SIGTERM');
    print('up');
    await signalled;
    await sleep(1_500);
    print(await call());
  },
  resend: () => {
    // The test signals this process alone, so npm repeats nothing.
    Reflect.deleteProperty(process.env, 'npm_execpath');
    process.once('SIGINT', () => void node.close().then(() => process.kill(process.pid, 'SIGINT')));
    print('up');
  },
  signalExit: () => {
    Reflect.set(globalThis, Symbol.for('signal-exit emitter'), { count: 1 });
    process.on('SIGTERM', () => undefined);
    print('up');
  },
  twoCopies: async () => {
    const built = (await import(new URL('../../dist/cluster.js', import.meta.url).href)) as {
      joinCluster: typeof joinCluster;
    };
    await built.joinCluster(another);
    print('up');
  },
  gateway: async () => {
    await startGateway({ ...another, http: '127.0.0.1:0' });
    print('up');
  },
};
await programs[program]?.();
