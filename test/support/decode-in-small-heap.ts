// A program that decodes hostile messages of up to 4 MiB, and prints why each was refused. Its test gives it a heap of 256 MB.
import { ByteReader } from '../../src/base/util/byte-reader.ts';
import { ByteWriter } from '../../src/base/util/byte-writer.ts';
import { closeStruct, openStruct } from '../../src/codecs/binary/containers.ts';
import type { Codec } from '../../src/codecs/layout/method.ts';
import { requestCodec } from '../../src/codecs/schemas/standard-schema.ts';
import { encode } from './codec-checks.ts';
import { codecsOf, NOWHERE, structModel } from './emit-model.ts';
import { scalarModel } from './model-types.ts';

const any = requestCodec('T.f', { '~standard': { version: 1, validate: (value) => ({ value }) } });
const flags = Array.from({ length: 28 }, (_, i) => ({
  name: `f${i}`,
  type: scalarModel('boolean'),
  optional: true,
  allowsUndefined: false,
  at: NOWHERE,
}));
const [rows] = (await codecsOf([{ kind: 'list', item: structModel('Flags', flags), readonly: false }])) as [
  Codec<unknown>,
];

function listOf(count: number, writeItem: (writer: ByteWriter, index: number) => void): Buffer {
  const writer = new ByteWriter();
  writer.writeVarint(count);
  for (let i = 0; i < count; i++) writeItem(writer, i);
  return writer.view();
}

function writeCombination(writer: ByteWriter, index: number): void {
  const start = openStruct(writer);
  const word = Math.imul(index + 1, 0x2545_f491) >>> 4;
  writer.writeVarint(word);
  for (let rest = word; rest !== 0; rest &= rest - 1) writer.writeUint8(1);
  closeStruct(writer, start);
}

const repeated = (count: number, item: unknown) => (): Buffer => encode(any, new Array(count).fill(item));
const messages: Readonly<Record<string, readonly [Codec<unknown>, () => Buffer]>> = {
  'empty objects': [any, repeated(4_000_000, {})],
  'empty lists': [any, repeated(2_000_000, [])],
  'empty bytes': [any, repeated(2_000_000, new Uint8Array())],
  'empty maps': [any, repeated(1_300_000, new Map())],
  'a long key in many objects': [any, repeated(2_000_000, { ['k'.repeat(16_000)]: null })],
  'an index in many objects': [any, repeated(2_000_000, { 1023: null })],
  'empty structs': [rows, () => listOf(4_000_000, (writer) => writer.writeUint8(0))],
  'combinations of optional fields': [rows, () => listOf(215_000, writeCombination)],
  // Each list has one item.
  nesting: [any, () => Buffer.alloc(4_000_000, encode(any, [null]).subarray(0, 2))],
};

for (const [name, [codec, create]] of Object.entries(messages)) {
  try {
    codec.decode(new ByteReader(create()));
    console.log(`${name}: accepted`);
  } catch (error) {
    console.log(`${name}: ${(error as Error).message}`);
  }
}
