import assert from 'node:assert/strict';
import { it } from 'node:test';
import type { Connection } from '../../../../src/base/interfaces/transport.ts';
import { parseAddress } from '../../../../src/base/util/address.ts';
import { Deferred } from '../../../../src/base/util/wait.ts';
import { within } from '../../../support/watched-connection.ts';
import type { TransportBench } from './bench.ts';

/** IPv4, IPv6 and both on one port, for transports with real sockets. */
export function testAddressFamilies(bench: TransportBench): void {
  const hosts = [
    { listen: '[::1]:0', connect: '[::1]', peer: /^\[::1\]:\d+$/ },
    { listen: '[::]:0', connect: '127.0.0.1', peer: /^127\.0\.0\.1:\d+$/ },
    { listen: '0.0.0.0:0', connect: 'localhost', peer: /^127\.0\.0\.1:\d+$/ },
  ];
  for (const { listen, connect, peer } of hosts) {
    it(`connects to ${connect} where the server listens on ${listen}`, async () => {
      const accepted = new Deferred<Connection>();
      const listener = await bench.listen({
        address: listen,
        onConnection: (connection) => accepted.resolve(connection),
      });
      const { port } = parseAddress(listener.address)!;
      await bench.connectAndWatch(`${connect}:${port}`);
      assert.match((await within(5000, 'onConnection', accepted.promise)).peer.address, peer);
    });
  }
}
