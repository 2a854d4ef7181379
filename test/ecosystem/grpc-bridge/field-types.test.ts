// What the page says of types, and of definitions that differ.
import assert from 'node:assert/strict';
import { mkdirSync, symlinkSync } from 'node:fs';
import { join } from 'node:path';
import { describe, it } from 'node:test';
import { pathToFileURL } from 'node:url';
import * as grpc from '@grpc/grpc-js';
import { loadSync } from '@grpc/proto-loader';
import { generate } from 'rpcnet/codegen';
import { loadBridge } from '../../../examples/grpc-bridge/bridge.ts';
import { generatorProject } from '../../support/generator-project.ts';
import { REPOSITORY } from '../../unit/docs/markdown.ts';
import { ask, startCluster, startGrpcCaller, startGrpcService } from './bridged.ts';

const cwd = generatorProject({
  'package.json': '{ "type": "module" }',
  'kinds.proto': `
    syntax = "proto3";
    import "google/protobuf/empty.proto";
    import "google/protobuf/timestamp.proto";
    service Kinds {
      rpc Echo(Box) returns (Box);
      rpc Ping(google.protobuf.Empty) returns (google.protobuf.Empty);
      rpc Misfit(Small) returns (Small);
      rpc Upload(stream Small) returns (Small);
      rpc Chat(stream Small) returns (stream Small);
      rpc Watch(Small) returns (stream Small);
    }
    enum Color { RED = 0; GREEN = 1; }
    message Small { int32 count = 1; Color color = 2; }
    message Box { All all = 1; }
    message All {
      uint64 big = 1; int32 signed = 2; uint32 unsigned = 3; float single = 4; double wide = 5; bytes data = 6;
      repeated int64 list = 7; map<string, int64> table = 8; google.protobuf.Timestamp at = 9;
      optional string note = 10; oneof payment { string card = 11; int64 credit = 12; } Color color = 13;
    }`,
  'kinds.rpc.ts': `
    import type { float32, int32, int64, Service, Stream, uint32, uint64 } from 'rpcnet';
    export type All = {
      big: uint64; signed: int32; unsigned: uint32; single: float32; wide: number; data: Uint8Array;
      list: int64[]; table: Record<string, int64>; at: { seconds: int64; nanos: int32 } | null;
      note?: string; card?: string; credit?: int64; color: 'RED' | 'GREEN';
    };
    export type Misfit = { count?: number; color?: string; cuont?: number };
    export type KindsError = { kind: 'declined' };
    export interface KindsService extends Service<KindsError> {
      echo(all: All | null): Promise<{ all: All | null }>;
      ping(): Promise<void>;
      misfit(count?: number, color?: string, cuont?: number): Promise<Misfit>;
      upload(items: Stream<Misfit>): Promise<Misfit>;
      chat(items: Stream<Misfit>): Stream<Misfit>;
      watch(): Promise<Misfit>;
      absent(): Promise<void>;
    }`,
});
mkdirSync(join(cwd, 'node_modules'));
symlinkSync(REPOSITORY, join(cwd, 'node_modules/rpcnet'), 'junction');
const { diagnostics } = await generate({ cwd, input: ['kinds.rpc.ts'], output: 'generated', importExtension: 'ts' });
assert.deepEqual(diagnostics, []);
const { KindsClient, kindsError, kindsMethods, kindsService } = await import(
  pathToFileURL(join(cwd, 'generated/kinds/index.ts')).href
);

const file = join(cwd, 'kinds.proto');
const { echo, ping, misfit } = kindsMethods;
const KINDS = {
  bridge: loadBridge(file, 'Kinds', { echo, ping, misfit }),
  definition: loadSync(file, { longs: String, enums: String, defaults: true }).Kinds,
};
const ZEROS = {
  big: 0n,
  signed: 0,
  unsigned: 0,
  single: 0,
  wide: 0,
  data: new Uint8Array(),
  list: [],
  table: {},
  at: null,
  color: 'RED',
};
const FULL = {
  big: 2n ** 64n - 1n,
  signed: -(2 ** 31),
  unsigned: 2 ** 32 - 1,
  single: Math.fround(0.1),
  wide: 0.1,
  data: new Uint8Array([0, 255]),
  list: [-(2n ** 63n), 1n],
  table: { ada: 2n ** 53n + 1n },
  at: { seconds: 1_800_000_000n, nanos: 5 },
  note: '',
  credit: 0n,
  color: 'GREEN',
};
const MISFITS = [{ cuont: 1 }, { count: 2 ** 32 }, { count: 0.5 }, { color: 'BLUE' }];

async function serve(t, handler) {
  const { caller } = await startCluster(t, [kindsService(handler)]);
  return startGrpcCaller(t, caller.workers.channel(), KINDS);
}

describe("the bridge's types", () => {
  it('cross from RpcNet to gRPC and back, in requests and responses', async (t) => {
    const seen = [];
    const { client } = await serve(t, {
      echo(all) {
        seen.push(all);
        return { all };
      },
      ping() {},
    });
    const handlers = {
      echo: (call, respond) => client.echo(call.request, respond),
      ping: (call, respond) => client.ping(call.request, respond),
    };
    const kinds = (await startGrpcService(t, handlers, KINDS)).caller.client(KindsClient);
    const plain = (all) => all && { ...all, data: [...all.data], table: { ...all.table } };
    for (const all of [FULL, ZEROS, null]) {
      assert.deepEqual(plain((await kinds.echo(all)).all), plain(all));
      assert.deepEqual(plain(seen.pop()), plain(all));
    }
    assert.equal(await kinds.ping(), undefined);
  });

  it('let two members of a oneof through', async (t) => {
    const { client } = await serve(t, { echo: () => ({ all: { ...FULL, card: '4242' } }) });
    const { all } = await ask(client, 'echo', {});
    assert.deepEqual([all.card, all.credit], ['4242', '0']);
  });

  it('fail a request that protobuf would change, before it reaches the service', async (t) => {
    let runs = 0;
    const { caller } = await startGrpcService(
      t,
      { misfit: (_call, respond) => respond(null, { count: ++runs }) },
      KINDS,
    );
    for (const { count, color, cuont } of MISFITS) {
      await assert.rejects(caller.client(KindsClient).misfit(count, color, cuont), { code: 'INTERNAL' });
    }
    assert.equal(runs, 0);
  });

  it('fail a response that protobuf would change, and the log names the field', async (t) => {
    const { client, logged } = await serve(t, { misfit: (count) => MISFITS[count] });
    for (const [count, response] of MISFITS.entries()) {
      await assert.rejects(ask(client, 'misfit', { count }), { code: grpc.status.INTERNAL });
      assert.equal(logged.pop(), `response.${Object.keys(response)} does not fit the .proto file`);
    }
  });

  it('refuse a number that the enum lacks', async (t) => {
    const { client } = await serve(t, { echo: (all) => ({ all }) });
    await assert.rejects(ask(client, 'echo', { all: { color: 7 } }), { code: grpc.status.INVALID_ARGUMENT });
    const { caller } = await startGrpcService(
      t,
      { echo: (_call, respond) => respond(null, { all: { color: 7 } }) },
      KINDS,
    );
    await assert.rejects(caller.client(KindsClient).echo(null), { code: 'INTERNAL' });
  });

  it('turn a typed error into FAILED_PRECONDITION without details', async (t) => {
    const { client } = await serve(t, { ping: () => Promise.reject(kindsError({ kind: 'declined' })) });
    await assert.rejects(ask(client, 'ping', {}), {
      code: grpc.status.FAILED_PRECONDITION,
      details: '/Kinds/Ping failed',
    });
  });
});

describe('loadBridge', () => {
  for (const name of ['upload', 'chat', 'watch']) {
    it(`refuses the method ${name}, whose kind it cannot forward`, () => {
      assert.throws(() => loadBridge(file, 'Kinds', { [name]: kindsMethods[name] }), /to be unary or a server stream/);
    });
  }

  it('refuses a method or a service that the file lacks', () => {
    assert.throws(() => loadBridge(file, 'Kinds', { absent: kindsMethods.absent }), /Kinds has no method absent/);
    assert.throws(() => loadBridge(file, 'Other', { echo }), /Other has no method echo/);
  });
});
