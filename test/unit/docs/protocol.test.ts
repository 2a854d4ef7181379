import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import { ERROR_CODES } from '../../../src/base/errors/codes.ts';
import { ByteWriter } from '../../../src/base/util/byte-writer.ts';
import {
  callBackMethod,
  gossipMethod,
  joinMethod,
  pingMethod,
  proveMethod,
  securityMethod,
  syncMethod,
  tagsMethod,
  udpMethod,
} from '../../../src/cluster/links/internal-calls.ts';
import { keysMethod } from '../../../src/cluster/links/keys-method.ts';
import { OVERHEAD_BYTES } from '../../../src/cluster/security/gossip-cipher.ts';
import { JOIN_PROOF_KEY } from '../../../src/cluster/security/join-tokens.ts';
import { MAX_DEPTH } from '../../../src/codecs/binary/containers.ts';
import { MAX_BIGINT_BYTES } from '../../../src/codecs/binary/numbers.ts';
import { MAX_LAYOUT_BYTES } from '../../../src/codecs/layout/layout-bytes.ts';
import { MAX_PARTS, type Part, writePart } from '../../../src/gossip/swim/messages.ts';
import { STATE_RANK } from '../../../src/gossip/swim/node-info.ts';
import { MEMBERS_PER_PAGE } from '../../../src/gossip/swim/sync.ts';
import { MAX_INLINE_TAG_BYTES, MAX_TAG_BYTES } from '../../../src/gossip/swim/tags.ts';
import { MAX_ADDRESS_BYTES, MAX_NODE_ID_BYTES } from '../../../src/gossip/swim/wire-fields.ts';
import { DEFAULT_CALL_SETTINGS } from '../../../src/rpc/engine/call-settings.ts';
import { CloseCode } from '../../../src/rpc/engine/close-code.ts';
import * as limits from '../../../src/rpc/wire/frame.ts';
import { FrameBuffer, FrameFlag, FrameType } from '../../../src/rpc/wire/frame.ts';
import { ALPN, type Hello, TAKES_BULK_LANE, VERSIONS, writeHello } from '../../../src/rpc/wire/hello.ts';
import { NO_METADATA } from '../../../src/rpc/wire/metadata.ts';
import { writeRequestHead } from '../../../src/rpc/wire/payloads.ts';
import { codeBlocks, hexBytes, missingRows, readDocument, sectionOf, tableRows } from './markdown.ts';

const document = readDocument('docs/internals/protocol.md');

describe('docs/internals/protocol.md', () => {
  test('lists exactly the frame types', () => {
    assertRows(
      'Frame types',
      Object.entries(FrameType).map(([name, number]) => [String(number), name]),
    );
  });

  test('lists exactly the frame flags', () => {
    assertRows(
      'Frame flags',
      Object.entries(FrameFlag).map(([name, bit]) => [String(bit), name]),
    );
  });

  test('lists every error code with its number', () => {
    const pairs = tableRows(sectionOf(document, 'Errors')).flatMap(([a = '', b = '', c = '', d = '']) => [
      `${a} ${b}`,
      `${c} ${d}`,
    ]);
    assert.deepEqual(
      Object.entries(ERROR_CODES).filter(([name, number]) => !pairs.includes(`${number} ${name}`)),
      [],
    );
  });

  test('lists exactly the close codes', () => {
    assertRows(
      'Close codes',
      Object.entries(CloseCode).map(([name, code]) => [hex(code), name]),
    );
  });

  test('lists exactly the fields of HELLO', () => {
    const hello: Record<keyof Hello, true> = {
      minVersion: true,
      maxVersion: true,
      features: true,
      maxMessageBytes: true,
      maxCalls: true,
      maxLanes: true,
      callCreditBytes: true,
      connectionCreditBytes: true,
      methods: true,
      clusterName: true,
      nodeId: true,
    };
    assertRows('HELLO', [['magic'], ...Object.keys(hello).map((name) => [name]), ['name'], ['kind'], ['fingerprint']]);
  });

  test('has the limits of the code', () => {
    assertRows('Limits', [
      ['payload of a frame', grouped(limits.MAX_FRAME_PAYLOAD_BYTES)],
      ['all of HELLO from a server', grouped(limits.MAX_HELLO_BYTES)],
      ['pairs of metadata', grouped(limits.MAX_METADATA_PAIRS)],
      ['method name, bytes', grouped(limits.MAX_METHOD_NAME_BYTES)],
      ['layout of a method, bytes', grouped(MAX_LAYOUT_BYTES)],
      ['metadata of a call, bytes', grouped(DEFAULT_CALL_SETTINGS.maxMetadataBytes), 'maxMetadataBytes'],
      ['text of an error, characters', grouped(limits.MAX_ERROR_MESSAGE_CHARACTERS)],
      ['details of an error, bytes', grouped(limits.MAX_ERROR_DETAILS_BYTES)],
      ['smallest credit window, bytes', grouped(limits.MIN_CREDIT_BYTES)],
      ['charge of a MESSAGE frame besides its payload', grouped(limits.MESSAGE_CHARGE_BYTES)],
      ['message, bytes', grouped(DEFAULT_CALL_SETTINGS.maxMessageBytes), 'maxMessageBytes'],
      ['window of a call, bytes', grouped(DEFAULT_CALL_SETTINGS.callCreditBytes), 'callCreditBytes'],
      ['window of a connection, bytes', grouped(DEFAULT_CALL_SETTINGS.connectionCreditBytes), 'connectionCreditBytes'],
      ['lanes', grouped(DEFAULT_CALL_SETTINGS.maxLanes), 'maxLanes'],
      ['calls in flight on a connection', grouped(DEFAULT_CALL_SETTINGS.maxCalls), 'maxCalls'],
    ]);
  });

  test('has the times of the liveness check', () => {
    const section = sectionOf(document, 'Liveness');
    const { livenessTimeoutMs, keepAliveMs, helloTimeoutMs } = DEFAULT_CALL_SETTINGS;
    assert.ok(section.includes(`\`livenessTimeoutMs\` of ${grouped(livenessTimeoutMs)}`));
    assert.ok(section.includes(`\`keepAliveMs\` (${grouped(keepAliveMs)},`));
    assert.ok(section.includes(`\`helloTimeoutMs\` (${grouped(helloTimeoutMs)})`));
  });

  test('names the protocol as TLS does', () => {
    assert.ok(document.startsWith(`# The protocol \`${ALPN}\``));
  });

  test('shows the example as the code writes it', () => {
    const shown = codeBlocks(sectionOf(document, 'An example'), 'hex').map((block) => hexBytes(block));
    assert.deepEqual(shown, exampleFrames());
  });

  test('has the limits of values', () => {
    const section = sectionOf(document, 'Values of generated codecs');
    assert.ok(section.includes(`varint length of at most ${grouped(MAX_BIGINT_BYTES)}`));
    assert.ok(section.includes(`up to ${MAX_DEPTH} levels deep`));
  });

  test('lists exactly the parts of gossip datagrams with their numbers', () => {
    assertRows('Gossip datagrams', [
      ['version'],
      ['key id'],
      ['session'],
      ['counter'],
      ...Object.values(PARTS).map((part) => [String(partType(part)), part.kind]),
    ]);
  });

  test('has the limits of gossip', () => {
    const section = sectionOf(document, 'Gossip datagrams');
    for (const text of [
      `${OVERHEAD_BYTES} for the encryption`,
      `at most ${MAX_PARTS} parts`,
      `1 to ${MAX_NODE_ID_BYTES} bytes`,
      `at most ${MAX_ADDRESS_BYTES} bytes`,
      `at most ${MAX_INLINE_TAG_BYTES} bytes together`,
      `up to ${MAX_TAG_BYTES.toLocaleString('en')} bytes`,
      `States are ${Object.entries(STATE_RANK)
        .map(([state, rank]) => `${rank} ${state}`)
        .join(', ')}.`,
    ]) {
      assert.ok(section.includes(text), text);
    }
  });

  test('lists exactly the internal methods', () => {
    const rows = tableRows(sectionOf(document, 'Internal methods')).filter(([first = '']) =>
      first.startsWith('`rpcnet.'),
    );
    assert.deepEqual(
      rows.map(([name = '']) => name.replaceAll('`', '')).sort(),
      [
        joinMethod,
        syncMethod,
        pingMethod,
        proveMethod,
        securityMethod,
        tagsMethod,
        callBackMethod,
        gossipMethod,
        udpMethod,
        keysMethod,
      ]
        .map(({ name }) => name)
        .sort(),
    );
    assert.ok(sectionOf(document, 'Internal methods').includes(`\`${JOIN_PROOF_KEY}\``));
    assert.ok(sectionOf(document, 'Sync').includes(`Above ${grouped(MEMBERS_PER_PAGE)} members`));
  });
});

/** The section's tables have these rows, by the first cells, and no others besides their heads. */
function assertRows(heading: string, expected: readonly (readonly string[])[]): void {
  const section = sectionOf(document, heading);
  assert.deepEqual(missingRows(section, expected), []);
  const heads = [...section.matchAll(/^\|[\s|:-]+\|$/gm)].length;
  assert.equal(
    tableRows(section).length - heads,
    expected.length,
    `the tables under "${heading}" have rows that the code does not know`,
  );
}

function exampleFrames(): string[] {
  const said = { ...DEFAULT_CALL_SETTINGS, minVersion: VERSIONS.min, maxVersion: VERSIONS.max, features: 0 };
  return [
    frameOf(FrameType.HELLO, 0, (to) => writeHello({ ...said, maxCalls: 0, methods: [] }, to)),
    frameOf(FrameType.HELLO, 0, (to) =>
      writeHello(
        { ...said, features: TAKES_BULK_LANE, methods: [{ name: 'Echo.bytes', kind: 'unary', fingerprint: '' }] },
        to,
      ),
    ),
    frameOf(FrameType.REQUEST, 1, (to) => {
      const flags = writeRequestHead({ method: 0, remainingMs: 1_000, metadata: NO_METADATA }, to);
      to.writeRaw(Buffer.from('hi'));
      return flags | FrameFlag.DATA;
    }),
    frameOf(FrameType.RESPONSE, 1, (to) => to.writeRaw(Buffer.from('ok'))),
  ];
}

/** A frame as hex; `write` appends the payload and may give flags. */
function frameOf(type: number, callId: number, write: (writer: ByteWriter) => unknown): string {
  const frames = new FrameBuffer();
  const start = frames.begin(type, 0, callId);
  const flags = write(frames.writer);
  frames.addFlags(start, typeof flags === 'number' ? flags : 0);
  frames.finish(start);
  return frames.take().toString('hex');
}

function partType(part: Part): number {
  const writer = new ByteWriter();
  writePart(writer, part);
  return writer.view()[0] ?? 0;
}

const version = { nodeId: 'n', epoch: 1, incarnation: 0 };
const addresses = { address: 'h:1', gossipAddress: 'h:2' };
const PARTS: { readonly [Kind in Part['kind']]: Extract<Part, { kind: Kind }> } = {
  ping: { kind: 'ping', sequence: 1, targetId: 'n', targetEpoch: 1 },
  ack: { kind: 'ack', sequence: 1 },
  pingRequest: { kind: 'pingRequest', sequence: 1, targetId: 'n', targetEpoch: 1, timeoutMs: 1 },
  nack: { kind: 'nack', sequence: 1 },
  alive: { kind: 'alive', ...version, ...addresses, tags: {} },
  suspect: { kind: 'suspect', ...version, from: 'm' },
  failed: { kind: 'failed', ...version, from: 'm' },
  left: { kind: 'left', ...version },
  youAre: { kind: 'youAre', nodeId: 'me', state: 'alive', epoch: 1, incarnation: 0, ...addresses },
  rival: { kind: 'rival', nodeId: 'me', address: 'h:1' },
};

function hex(value: number): string {
  return `0x${value.toString(16).toUpperCase()}`;
}

function grouped(value: number): string {
  return value.toLocaleString('en');
}
