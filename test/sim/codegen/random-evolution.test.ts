import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import fc from 'fast-check';
import { ByteReader } from '../../../src/base/util/byte-reader.ts';
import { compareLayouts, verdictOf } from '../../../src/codecs/layout/compare-layouts.ts';
import type { MethodSchema } from '../../../src/codecs/layout/layout.ts';
import type { AnyMethod, Codec } from '../../../src/codecs/layout/method.ts';
import {
  methodSchema,
  readLock,
  type ServiceMethod,
  type ServiceSchema,
} from '../../../src/codegen/evolution/lock-file.ts';
import { encode } from '../../support/codec-checks.ts';
import { versionOf } from '../../support/two-versions.ts';

/** Each type with a value that shows which field it was sent in. Most are strings, so that a value fits in a wrong field too. */
const TYPES: readonly (readonly [text: string, makeValue: (name: string) => unknown])[] = [
  ['string', (name) => name],
  ["'x'", () => 'x'],
  ["'x' | 'y'", () => 'y'],
  ["'y' | 'x'", () => 'y'],
  ['string | int8', (name) => name],
  ['int16 | string', (name) => name],
  ['{ p?: string; q?: string }', (name) => ({ q: name })],
  ['{ q?: string; p?: string }[]', (name) => [{ q: name }]],
  ["{ k: 'a'; q: string } | { k: 'b'; q: string }", (name) => ({ k: 'b', q: name })],
  ["{ k: 'b'; q: string } | { k: 'a'; q: string }", (name) => ({ k: 'b', q: name })],
];

interface Field {
  readonly name: string;
  readonly type: number;
  readonly optional: boolean;
}

const anyField = fc.record({
  name: fc.constantFrom('a', 'b', 'c', 'd'),
  type: fc.oneof(fc.constant(0), fc.nat(TYPES.length - 1)),
  optional: fc.constantFrom(true, true, false),
});
const anyEdit = fc.record({ kind: fc.constantFrom('set', 'remove', 'toggle', 'toggle', 'move'), field: anyField });
const STEPS = 3;

// Each method has a history of its own. Others: SEED=5 node scripts/run-tests.mjs unit -- random-evolution
const histories = fc
  .sample(
    fc.tuple(
      fc.uniqueArray(anyField, { minLength: 3, selector: ({ name }) => name }),
      fc.array(anyEdit, { minLength: STEPS, maxLength: STEPS }),
    ),
    { numRuns: 50 },
  )
  .map(([first, edits]) => [
    first,
    ...edits.map((_, step) => edits.slice(0, step + 1).reduce<readonly Field[]>(edited, first)),
  ]);

describe('two versions of a method that are judged compatible', () => {
  it('deliver each value in its own field, with or without the lock file', async () => {
    const programs: Program[] = [];
    for (let step = 0; step <= STEPS; step++) programs.push(await programOf(step, programs.at(-1)?.lock));
    // The lock file was lost, or an old one was restored.
    programs.push(await programOf(STEPS - 1), await programOf(STEPS), await programOf(STEPS, programs[0]?.lock));
    let delivered = 0;
    for (const index of histories.keys()) {
      const ends = programs.map(({ ends }) => ends[index] as End);
      for (const sender of ends)
        for (const receiver of ends) if (sender !== receiver && delivers(sender, receiver)) delivered++;
    }
    assert.ok(delivered > 200, `only ${delivered} pairs were compatible`);
  });
});

interface Program {
  readonly lock: string;
  readonly ends: readonly End[];
}

/** One version of one method. */
interface End {
  readonly fields: readonly Field[];
  readonly method: AnyMethod;
  readonly schema: MethodSchema;
}

function edited(
  fields: readonly Field[],
  { kind, field }: { readonly kind: string; readonly field: Field },
): readonly Field[] {
  const known = fields.find(({ name }) => name === field.name);
  const others = fields.filter((one) => one !== known);
  if (known === undefined || kind === 'set') return [field, ...others];
  if (kind === 'toggle') return fields.map((one) => (one === known ? { ...one, optional: !one.optional } : one));
  return kind === 'move' ? [...others, known] : others;
}

async function programOf(step: number, previousLock?: string): Promise<Program> {
  const versions = histories.map((history) => history[step] ?? []);
  const text = ({ name, optional, type }: Field): string => `${name}${optional ? '?' : ''}: ${TYPES[type]?.[0]}`;
  const lines = versions.map(
    (fields, index) => `m${index}(): Promise<{ id: string; ${fields.map(text).join('; ')} }>;`,
  );
  const { methods, lock } = await versionOf(
    `export interface TestService extends Service { ${lines.join('\n')} }`,
    previousLock,
  );
  const service = readLock(lock).get('TestService') as ServiceSchema;
  const ends = versions.map((fields, index) => ({
    fields,
    method: methods[`m${index}`] as AnyMethod,
    schema: methodSchema(service, service.methods.get(`m${index}`) as ServiceMethod),
  }));
  return { lock, ends };
}

/** Returns false when calls are refused, or fail at a literal that only one side has. */
function delivers(sender: End, receiver: End): boolean {
  const differences = compareLayouts(sender.schema, receiver.schema);
  const isSame = sender.method.fingerprint === receiver.method.fingerprint;
  if (!isSame && differences.some((one) => verdictOf(one) === 'breaking' || one.change === 'literalRemoved'))
    return false;
  const messageOf = (fields: readonly Field[]): object => ({
    id: 'id',
    ...Object.fromEntries(fields.map(({ name, type }) => [name, TYPES[type]?.[1](name)])),
  });
  for (const absent of [undefined, ...sender.fields.filter(({ optional }) => optional)]) {
    const sent = sender.fields.filter((field) => field !== absent);
    const bytes = encode(sender.method.response as Codec<unknown>, messageOf(sent));
    const known = sent.filter(({ name }) => receiver.fields.some((field) => field.name === name));
    assert.deepEqual(receiver.method.response.decode(new ByteReader(bytes)), messageOf(known));
  }
  return true;
}
