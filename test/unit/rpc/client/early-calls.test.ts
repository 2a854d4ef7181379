import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import type { Connection } from '../../../../src/base/interfaces/transport.ts';
import { bytesCodec, type MethodDescriptor } from '../../../../src/codecs/layout/method.ts';
import { Server } from '../../../../src/node/server.ts';
import { Client } from '../../../../src/rpc/client/client.ts';
import type { ClientOptions } from '../../../../src/rpc/client/client-options.ts';
import { CloseCode } from '../../../../src/rpc/engine/close-code.ts';
import { ALPN } from '../../../../src/rpc/wire/hello.ts';
import { TestNetwork } from '../../../../src/testing.ts';

const ROUND_TRIP_MS = 40;
const EARLY = { idempotent: true };

/** A method as a client or a server knows it. Definitions with different shapes have different fingerprints. */
function version(shape: string, fingerprint: string): MethodDescriptor<Uint8Array, Uint8Array> {
  const schema = { request: '#0', response: 'string', shapes: [shape] };
  return {
    name: 'Test.typed',
    kind: 'unary',
    request: bytesCodec,
    response: bytesCodec,
    fingerprint,
    schema,
    ...EARLY,
  };
}

const served = version('{id:string,note?:string}', '0000000000000001');

/** A client of a server that echoes, and what the server's handlers were called with. */
class Scene {
  readonly network: TestNetwork = new TestNetwork({ latencyMs: ROUND_TRIP_MS / 2 });
  readonly handled: string[] = [];
  readonly client: Client;

  constructor(options: ClientOptions = {}) {
    this.client = new Client('server:1', { ...options, runtime: this.network.host('client') });
  }

  async serve(): Promise<Server> {
    const handle = (request: Uint8Array): Uint8Array => {
      this.handled.push(String(request.subarray(0, 10)));
      return request;
    };
    const server = new Server({ cert: 'cert', key: 'key', runtime: this.network.host('server') });
    server.registerRaw('Test.echo', handle).registerMethod({ kind: 'unary', method: served, handle });
    await this.network.run(server.listen('server:1'));
    return server;
  }

  /** How many round trips pass until the promise resolves. */
  async roundTrips(promise: Promise<unknown>): Promise<number> {
    const startedAt = this.network.clock.now();
    await this.network.run(promise);
    return (this.network.clock.now() - startedAt) / ROUND_TRIP_MS;
  }

  /** How many of them it takes to connect, with the server's HELLO. */
  async roundTripsToConnect(): Promise<number> {
    return this.roundTrips(new Client('server:1', { runtime: this.network.host('other') }).connect());
  }
}

describe('calls before the server has answered the HELLO', () => {
  it('go together with HELLO when they are idempotent, and wait otherwise', async () => {
    const scene = new Scene();
    await scene.serve();
    const toConnect = await scene.roundTripsToConnect();
    const waiting = scene.client.callRaw('Test.echo', Buffer.from('waiting'));
    assert.equal(await scene.roundTrips(scene.client.callRaw('Test.echo', Buffer.from('early'), EARLY)), toConnect);
    assert.deepEqual(scene.handled, ['early']);
    assert.equal(await scene.roundTrips(waiting), 1);
  });

  it('go also when they are made while the connection opens', async () => {
    const scene = new Scene();
    await scene.serve();
    const toConnect = await scene.roundTripsToConnect();
    const connected = scene.client.connect();
    await scene.network.advance((toConnect - 0.25) * ROUND_TRIP_MS);
    assert.equal(await scene.roundTrips(scene.client.callRaw('Test.echo', Buffer.from('late'), EARLY)), 1);
    await connected;
  });

  it('are compared and made again when the server has another definition', async () => {
    const scene = new Scene();
    await scene.serve();
    const older = version('{id:string}', '0000000000000002');
    assert.equal(String(await scene.network.run(scene.client.unary(older, Buffer.from('x')))), 'x');
    assert.deepEqual(scene.handled, ['x']);
    const other = version('{id:number}', '0000000000000003');
    const refused = scene.network.run(
      new Client('server:1', { runtime: scene.network.host('other') }).unary(other, Buffer.from('y')),
    );
    await assert.rejects(refused, {
      code: 'FAILED_PRECONDITION',
      message: /request\.id is number here and string there/u,
    });
    assert.deepEqual(scene.handled, ['x']);
  });

  it('wait when their request needs more than one frame', async () => {
    const scene = new Scene();
    await scene.serve();
    const toConnect = await scene.roundTripsToConnect();
    const large = Buffer.alloc(100_000, 'z');
    assert.equal(await scene.roundTrips(scene.client.callRaw('Test.echo', large, EARLY)), toConnect + 1);
    assert.deepEqual(scene.handled, ['zzzzzzzzzz']);
  });

  it('are made again on the next connection when this one does not open', async () => {
    const scene = new Scene();
    let turnedAway = 0;
    const onConnection = (connection: Connection): void => {
      connection.setHandler({ onLane: () => connection.close(0, 'not you'), onClose: () => undefined });
      turnedAway += 1;
    };
    const listener = await scene.network.run(
      scene.network.host('server').transport.listen({ address: 'server:1', alpn: ALPN, onConnection }),
    );
    const call = scene.client.callRaw('Test.echo', Buffer.from('x'), EARLY);
    await scene.network.advance(4 * ROUND_TRIP_MS);
    await scene.network.run(listener.close());
    assert.notEqual(turnedAway, 0);
    await scene.serve();
    assert.equal(String(await scene.network.run(call)), 'x');
    assert.deepEqual(scene.handled, ['x']);
  });

  it('fail with the reason of the attempt when the client does not wait', async () => {
    const scene = new Scene({ whenDisconnected: 'fail' });
    const onConnection = (connection: Connection): void =>
      connection.setHandler({
        onLane: () => connection.close(CloseCode.TOO_MANY, 'the limit is 1'),
        onClose: () => undefined,
      });
    await scene.network.run(
      scene.network.host('server').transport.listen({ address: 'server:1', alpn: ALPN, onConnection }),
    );
    const call = scene.network.run(scene.client.callRaw('Test.echo', Buffer.from('x'), EARLY));
    await assert.rejects(call, { code: 'RESOURCE_EXHAUSTED', message: /accepts no more connections/u });
  });

  it('end with CANCELLED when the client closes, and with DEADLINE_EXCEEDED when their time is up', async () => {
    const scene = new Scene();
    const onConnection = (connection: Connection): void =>
      connection.setHandler({ onLane: (lane) => lane.setHandler(DEAF), onClose: () => undefined });
    await scene.network.run(
      scene.network.host('server').transport.listen({ address: 'server:1', alpn: ALPN, onConnection }),
    );
    const late = scene.client.callRaw('Test.echo', Buffer.from('x'), { ...EARLY, timeoutMs: 200 });
    await assert.rejects(scene.network.run(late), { code: 'DEADLINE_EXCEEDED' });
    const closed = assert.rejects(scene.client.callRaw('Test.echo', Buffer.from('x'), EARLY), { code: 'CANCELLED' });
    await scene.network.advance(1);
    await scene.client.close();
    await scene.network.run(closed);
  });
});

const DEAF = { onData: () => undefined, onDrain: () => undefined, onEnd: () => undefined };
