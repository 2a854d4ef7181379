import assert from 'node:assert/strict';
import { after, before, describe, it } from 'node:test';
import type { ProgramProcess } from '../../examples/cluster/demo/program-process.ts';
import type { PrintedSpan } from '../support/print-spans.ts';
import { SteadyLoad } from '../support/steady-load.ts';
import { endOf, Tutorial, textsOf } from './tutorial.ts';

const SERVICES = ['orders', 'inventory', 'payments'];

describe('the shop example', () => {
  const programs: ProgramProcess[] = [];
  const running = new Map<string, ProgramProcess>();
  const receipts: string[] = [];
  let tutorial: Tutorial;
  let url = '';
  let seed = '127.0.0.1:0';

  before(async () => {
    tutorial = await Tutorial.create();
    [, url = '', seed = ''] = await start('gateway').waitForLine(/^the shop is at (\S+), and its seed at (\S+)$/);
    await Promise.all(SERVICES.map((name) => start(name).waitForLine(/is ready$/)));
  });

  after(() => tutorial?.close());

  it('takes an order', buyTea);

  it('returns the typed errors of inventory and payments to the HTTP client', async () => {
    const refusals = [await order({ cart: { item: 'teapot', quantity: 3 } }), await order({ card: 'expired' })];
    assert.deepEqual(
      refusals.map(({ status, body }) => [status, body.details]),
      [
        [409, { kind: 'outOfStock', item: 'teapot', available: 2 }],
        [409, { kind: 'paymentDeclined', reason: 'The card has expired' }],
      ],
    );
  });

  for (const first of ['the old process stops', 'the new process starts'] as const) {
    it(`loses no request while each service restarts in turn, if ${first} first`, async (t) => {
      const load = new SteadyLoad(8, buyTea);
      t.after(() => load.stop());
      for (const name of SERVICES) {
        await load.runs(50);
        const old = running.get(name) as ProgramProcess;
        if (first === 'the new process starts') await start(name).waitForLine(/is ready$/);
        old.kill('SIGTERM');
        assert.equal(await endOf(old), 0);
        if (first === 'the old process stops') await start(name).waitForLine(/is ready$/);
      }
      await load.runs(50);
      assert.deepEqual(await load.stop(), []);
    });
  }

  describe('when it has stopped', () => {
    const printed = (pattern: RegExp): string[] =>
      programs.flatMap((program) => textsOf(program)).flatMap((text) => pattern.exec(text)?.[1] ?? []);
    const spans = (): PrintedSpan[] => printed(/^span (.*)/).map((json) => JSON.parse(json));

    before(async () => {
      for (const program of running.values()) {
        program.kill('SIGTERM');
        assert.equal(await endOf(program), 0);
      }
    });

    it('has charged each order once', () => {
      assert.deepEqual(printed(/^charged 900 cents: (.*)/).sort(), receipts.toSorted());
    });

    it('has one trace for each order, through all three services', () => {
      const served = spans().filter(({ title }) => title.startsWith('SERVER'));
      const tracesOf = (method: string): string[] =>
        served.flatMap(({ title, traceId }) => (title.endsWith(method) ? [traceId] : [])).sort();
      const orders = new Set(tracesOf('OrdersService.place'));
      assert.equal(orders.size, receipts.length + 2);
      assert.deepEqual(tracesOf('InventoryService.quote'), [...orders]);
      assert.equal(
        tracesOf('PaymentsService.charge').filter((traceId) => orders.has(traceId)).length,
        receipts.length + 1,
      );
    });

    it('has errors only in the traces of the two refused orders', () => {
      const refused = new Set(
        spans().flatMap(({ error, traceId }) => (error?.startsWith('OrdersService failed: ') ? [traceId] : [])),
      );
      assert.equal(refused.size, 2);
      assert.deepEqual(
        spans().filter(({ error, traceId }) => error !== undefined && !refused.has(traceId)),
        [],
      );
    });
  });

  function start(name: string): ProgramProcess {
    const NODE_OPTIONS = '--import tsx --import ./test/support/print-spans.ts';
    const program = tutorial.start(`../shop/${name}.ts`, { SEED: seed, PORT: '0', NODE_OPTIONS });
    programs.push(program);
    running.set(name, program);
    return program;
  }

  async function order(changes: object): Promise<{ readonly status: number; readonly body: Record<string, unknown> }> {
    const body = JSON.stringify({ cart: { item: 'tea', quantity: 2 }, card: '4242', ...changes });
    const response = await fetch(`${url}/orders`, {
      method: 'POST',
      headers: { 'content-type': 'application/json' },
      body,
    });
    return { status: response.status, body: (await response.json()) as Record<string, unknown> };
  }

  async function buyTea(): Promise<void> {
    const { status, body } = await order({});
    assert.deepEqual([status, body.cents], [200, 900], JSON.stringify(body));
    receipts.push(String(body.receipt));
  }
});
