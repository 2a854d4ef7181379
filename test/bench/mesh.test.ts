import assert from 'node:assert/strict';
import type { Profiler } from 'node:inspector';
import { describe, it } from 'node:test';
import { formatRatios, type MeshFigures } from '../../bench/mesh/report.ts';
import { type Confirmation, charge, type Order, placeChecked, reserve } from '../../bench/mesh/shop.ts';
import { joinProfiles } from '../../bench/shared/round-profiler.ts';

describe('the check of a response in the mesh', () => {
  const confirm = (order: Order): Confirmation => ({ ...reserve(order), ...charge(order) });

  it('accepts what Stock and Payments return', async () => {
    await placeChecked({ place: async (order) => confirm(order) }, 7);
  });

  it('refuses the response to another order', async () => {
    await assert.rejects(
      placeChecked({ place: async (order) => confirm({ ...order, orderId: 8 }) }, 7),
      /Expected the confirmation/,
    );
  });

  for (const field of ['reservation', 'quantity', 'receipt', 'cents']) {
    it(`refuses a response without its ${field}`, async () => {
      const place = async (order: Order): Promise<Confirmation> => ({ ...confirm(order), [field]: undefined });
      await assert.rejects(placeChecked({ place }, 7), /Expected the confirmation/);
    });
  }
});

describe('the ratio of two meshes', () => {
  const at = (perSecond: number): MeshFigures => ({
    perSecond,
    p50Us: 0,
    p99Us: 0,
    cpuUs: { caller: 0, orders: 0, stock: 0, payments: 0 },
  });

  it('is the median of the ratios within each round, with their spread', () => {
    const table = formatRatios([
      { inFlight: 8, rpcnet: [50, 10, 80, 30, 400].map(at), moleculer: [10, 10, 20, 10, 200].map(at) },
    ]);
    assert.match(table, /\| 8 +\| 3\.00 +\| 2\.00 to 4\.00 +\| 1\.00 to 5\.00 \|/);
  });
});

describe('the profile of several rounds', () => {
  const node = (id: number, functionName: string, children: number[] = []): Profiler.ProfileNode => ({
    id,
    callFrame: { functionName, scriptId: '1', url: '', lineNumber: 0, columnNumber: 0 },
    hitCount: children.length === 0 ? 1 : 0,
    children,
  });
  const joined = joinProfiles([
    { nodes: [node(1, 'root', [2]), node(2, 'send')], startTime: 100, endTime: 200, samples: [2], timeDeltas: [90] },
    {
      nodes: [node(1, 'root', [2, 3]), node(2, 'read'), node(3, 'send')],
      startTime: 900,
      endTime: 999,
      samples: [3, 2],
      timeDeltas: [80, 10],
    },
  ]);

  it('has one node for equal call stacks', () => {
    assert.deepEqual(joined.nodes, [node(1, 'root', [2, 3]), { ...node(2, 'send'), hitCount: 2 }, node(3, 'read')]);
    assert.deepEqual(joined.samples, [2, 2, 3]);
  });

  it('leaves out the pauses and the starts of the profiler', () => {
    assert.equal(joined.endTime - joined.startTime, 10);
  });
});
