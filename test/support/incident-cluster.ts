import { z } from 'zod';
import { defineService } from '../../src/index.ts';
import type { ClusterNode } from '../../src/node/join-cluster.ts';
import { OutsideCluster, work } from './outside-cluster.ts';

export const mail = defineService('Mail', { send: { input: z.number(), output: z.number() } });

/** A gateway called `seed`, and the workers `well` and `sick` on virtual time. Both serve Work and Mail, but Mail throws at `sick`. */
export class IncidentCluster extends OutsideCluster {
  gateway!: ClusterNode;
  readonly workers: ClusterNode[] = [];
  isSick = true;

  async start(waitForWorkerMs = 200): Promise<this> {
    this.gateway = await this.node('seed', { seeds: [], workers: { waitForWorkerMs, strategy: 'roundRobin' } });
    for (const name of ['well', 'sick']) {
      const send = async () => (name === 'sick' && this.isSick ? Promise.reject(new Error('no mail server')) : 1);
      this.workers.push(
        await this.worker(name, { setup: ({ server }) => void server.register(mail.implement({ send })) }),
      );
    }
    await this.network.advance(2_000);
    return this;
  }

  async stopWorkers(): Promise<void> {
    for (const { server } of this.workers) await this.network.run(server.close());
  }

  readonly callWork = () => work.client(this.gateway.workers.channel()).run(0);
  readonly callBoth = () => Promise.all([this.callWork(), mail.client(this.gateway.workers.channel()).send(0)]);

  /** Makes ten calls a second. */
  async load(seconds: number, call: () => Promise<unknown>): Promise<void> {
    for (let left = 10 * seconds; left > 0; left--) {
      void call().catch(() => undefined);
      await this.network.advance(100);
    }
  }
}
