import assert from 'node:assert/strict';
import { describe, it } from 'node:test';

type Relation = readonly [from: string, to: string];

const { Relations } = (await import(
  new URL('../../../../src/observability/live-page/relations.js', import.meta.url).href
)) as {
  readonly Relations: new () => { record(relations: readonly Relation[]): void; confirmed(): readonly Relation[] };
};

const MEMBERS: Relation = ['gateway', 'worker'];
const CLIENTS_AT_WORKER: Relation = ['', 'worker'];
const CLIENTS_AT_GATEWAY: Relation = ['', 'gateway'];

describe('the relations between roles', () => {
  it("have the members' calls at once, and stay when the calls pause", () => {
    assert.deepEqual(confirmedAfter([CLIENTS_AT_GATEWAY, MEMBERS], []), [MEMBERS]);
  });

  it('have clients that three overviews in a row show', () => {
    assert.deepEqual(confirmedAfter([CLIENTS_AT_GATEWAY], [CLIENTS_AT_GATEWAY], [CLIENTS_AT_GATEWAY], []), [
      CLIENTS_AT_GATEWAY,
    ]);
  });

  it('do not take the last calls of a member that left for clients', () => {
    assert.deepEqual(confirmedAfter([MEMBERS], ...Array(4).fill([CLIENTS_AT_WORKER]), []), [MEMBERS]);
  });

  it("have no clients that only the first overview shows beside the members' calls", () => {
    assert.deepEqual(confirmedAfter([MEMBERS, CLIENTS_AT_WORKER], [MEMBERS]), [MEMBERS]);
  });

  it('have such clients when six overviews in a row show them', () => {
    const both = [MEMBERS, CLIENTS_AT_WORKER];
    assert.deepEqual(confirmedAfter(...Array(5).fill(both), [MEMBERS], both), [MEMBERS]);
    assert.deepEqual(confirmedAfter(...Array(6).fill(both)), both);
  });

  it('forget clients that six overviews in a row lack, and keep the members', () => {
    const both = [MEMBERS, CLIENTS_AT_WORKER];
    assert.deepEqual(confirmedAfter(...Array(6).fill(both), ...Array(6).fill([])), [MEMBERS]);
  });

  it('keep clients whose calls are missing from some overviews', () => {
    const both = [MEMBERS, CLIENTS_AT_WORKER];
    const pause = Array(5).fill([MEMBERS]);
    assert.deepEqual(confirmedAfter(...Array(6).fill(both), ...pause, both, ...pause), both);
  });
});

function confirmedAfter(...overviews: readonly (readonly Relation[])[]): readonly Relation[] {
  const relations = new Relations();
  for (const overview of overviews) relations.record(overview);
  return relations.confirmed();
}
