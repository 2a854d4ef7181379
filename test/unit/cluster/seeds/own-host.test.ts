import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { findListenAddress, findOwnAddress, findOwnHost } from '../../../../src/cluster/seeds/own-host.ts';
import { expectSeeds } from '../../../../src/cluster/seeds/seed-targets.ts';
import { TestNetwork } from '../../../../src/testing.ts';

/** This machine's addresses, as others see them. */
const WAYS: Readonly<Record<string, string>> = {
  '10.0.0.1': '10.0.0.7',
  'fd00::1': 'fd00::7',
  '127.0.1.1': '127.0.0.1',
  '192.0.2.1': '192.168.1.7',
};

async function ownHost(seeds: readonly string[], isIpv4 = true): Promise<string | undefined> {
  const runtime = new TestNetwork().host('a');
  const hostSeenFrom = async (ip: string): Promise<string | undefined> => WAYS[ip];
  const network = { ...runtime.datagrams, hostSeenFrom };
  return findOwnHost(seeds.length === 0 ? [] : expectSeeds(seeds), { network, runtime, isIpv4 });
}

describe('the address at which others reach this machine', () => {
  for (const { what, seeds, expected } of [
    { what: 'is the one from which it reaches a seed', seeds: ['10.0.0.1:1'], expected: '10.0.0.7' },
    { what: 'is a loopback address if all seeds are here', seeds: ['127.0.1.1:1'], expected: '127.0.0.1' },
    { what: 'is for other machines if any seed is on one', seeds: ['127.0.1.1:1', '10.0.0.1:1'], expected: '10.0.0.7' },
    { what: 'is the one for other networks without seeds', seeds: [], expected: '192.168.1.7' },
    {
      what: 'is the one for other networks when no seed can be reached',
      seeds: ['10.9.9.9:1'],
      expected: '192.168.1.7',
    },
    { what: 'is no IPv6 address if the server takes only IPv4', seeds: ['[fd00::1]:1'], expected: '192.168.1.7' },
  ])
    it(what, async () => assert.equal(await ownHost(seeds), expected));

  it('can be an IPv6 address', async () => assert.equal(await ownHost(['[fd00::1]:1'], false), 'fd00::7'));
});

describe('the address that a node on every address advertises', () => {
  const IPV6_ONLY = { 'fd00::1': 'fd00::7', '2001:db8::1': 'fd00::8' };

  function advertised(host: string, seeds: readonly string[], ways: Readonly<Record<string, string>>): Promise<string> {
    const runtime = new TestNetwork().host('a');
    const network = { ...runtime.datagrams, hostSeenFrom: async (ip: string): Promise<string | undefined> => ways[ip] };
    return findOwnAddress({ host, port: 4001 }, seeds.length === 0 ? [] : expectSeeds(seeds), { network, runtime });
  }

  it('is an IPv6 address on a machine that has no other, also without seeds', async () => {
    assert.equal(await advertised('::', ['[fd00::1]:1'], IPV6_ONLY), '[fd00::7]:4001');
    assert.equal(await advertised('::', [], IPV6_ONLY), '[fd00::8]:4001');
  });

  it('cannot be one for 0.0.0.0, and the error says where to listen', () =>
    assert.rejects(advertised('0.0.0.0', ['[fd00::1]:1'], IPV6_ONLY), {
      code: 'INVALID_ARGUMENT',
      message: /listens on 0\.0\.0\.0:4001.*fd00::7: listen on \[::\]:4001/,
    }));

  it('is not guessed on a machine without routes', () =>
    assert.rejects(advertised('::', [], {}), {
      code: 'INVALID_ARGUMENT',
      message: /no route.*listen on one of its addresses/,
    }));
});

describe('a name that leads to loopback', () => {
  for (const [name, ip, isOwn] of [
    ['debian', '127.0.1.1', true],
    ['GPU.example.com', '127.0.0.1', true],
    ['localhost', '127.0.0.1', false],
    ['app.test', '127.0.0.1', false],
  ] as const)
    it(`${isOwn ? 'is' : 'is not'} for other machines if it is ${name} at ${ip}`, async () => {
      const runtime = new TestNetwork().host('a');
      const names = { addresses: async () => [ip], services: async () => [] };
      const network = {
        ...runtime.datagrams,
        names,
        hostName: 'gpu',
        hostSeenFrom: async (to: string) => WAYS[to] ?? '127.0.0.1',
      };
      assert.deepEqual(
        [
          await findOwnHost(expectSeeds([`${name}:1`]), { network, runtime, isIpv4: false }),
          await findListenAddress(`${name}:1`, network),
        ],
        isOwn ? ['192.168.1.7', '0.0.0.0:1'] : ['127.0.0.1', `${name}:1`],
      );
    });
});
