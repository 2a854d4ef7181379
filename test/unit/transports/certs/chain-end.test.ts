import assert from 'node:assert/strict';
import { webcrypto } from 'node:crypto';
import { describe, it } from 'node:test';
import { metricsText } from '../../../../src/node/metrics-text.ts';
import { findChainEnd } from '../../../../src/transports/certs/chain-end.ts';
import { loadX509Library } from '../../../../src/transports/certs/development-certificates.ts';
import { OutsideCluster } from '../../../support/outside-cluster.ts';

const DAY_MS = 86_400_000;
const NOW = new OutsideCluster().network.clock.wallNow();
const ALGORITHM = { name: 'ECDSA', namedCurve: 'P-256', hash: 'SHA-256' };
const x509 = await loadX509Library();

const holder = async (name: string) => ({
  name,
  keys: await webcrypto.subtle.generateKey(ALGORITHM, true, ['sign', 'verify']),
});
type Holder = Awaited<ReturnType<typeof holder>>;
const [root, middle, leaf, other, namesake] = [
  await holder('root'),
  await holder('middle'),
  await holder('leaf'),
  await holder('other'),
  await holder('root'),
];

/** Returns a certificate that began 300 days ago, and has `days` left. */
async function sign(subject: Holder, issuer: Holder, days: number) {
  const certificate = await x509.X509CertificateGenerator.create({
    subject: `CN=${subject.name}`,
    issuer: `CN=${issuer.name}`,
    publicKey: subject.keys.publicKey,
    signingKey: issuer.keys.privateKey,
    signingAlgorithm: ALGORITHM,
    notBefore: new Date(NOW - 300 * DAY_MS),
    notAfter: new Date(NOW + days * DAY_MS),
    extensions: [
      new x509.BasicConstraintsExtension(subject !== leaf),
      new x509.SubjectAlternativeNameExtension([{ type: 'url', value: 'rpcnet:node:seed' }]),
    ],
  });
  return `${certificate.toString('pem')}\n`;
}

describe('the end of a chain', () => {
  type Link = readonly [subject: Holder, issuer: Holder, days: number];
  const own: Link = [leaf, root, 90];
  const below: Link = [leaf, middle, 90];
  const rootWith = (days: number): Link => [root, root, days];
  const middleWith = (days: number): Link => [middle, root, days];
  const cases: readonly (readonly [string, cert: Link[], ca: Link[], first: string, days: number])[] = [
    ['that of the leaf', [own], [rootWith(900)], 'leaf', 90],
    ['that of the leaf without an issuer', [own], [], 'leaf', 90],
    ['that of a self-signed leaf', [[leaf, leaf, 5]], [[leaf, leaf, 5]], 'leaf', 5],
    ['that of the root', [own], [rootWith(2)], 'root', 2],
    ['that of an expired root', [own], [rootWith(-1)], 'root', -1],
    ['that of an intermediate in cert', [below, middleWith(3)], [rootWith(900)], 'middle', 3],
    ['that of an intermediate in ca', [below], [rootWith(900), middleWith(3)], 'middle', 3],
    ['that of the root above an intermediate', [below, middleWith(30)], [rootWith(2)], 'root', 2],
    ['not that of another authority', [own], [[other, other, 1], rootWith(900)], 'leaf', 90],
    ['not that of another key with the same name', [own], [[namesake, namesake, 900], rootWith(2)], 'root', 2],
    ['that of the renewed root, listed last', [own], [rootWith(2), rootWith(50)], 'root', 50],
    ['that of the renewed root, listed first', [own], [rootWith(900), rootWith(2)], 'leaf', 90],
    ['that of the root in ca, not of its copy in cert', [own, rootWith(900)], [rootWith(2)], 'root', 2],
    ['found among authorities that signed each other', [below, middleWith(40), [root, middle, 20]], [], 'root', 20],
  ];
  for (const [what, cert, ca, first, days] of cases)
    it(`is ${what}`, async () => {
      const pem = async (links: Link[]) => (await Promise.all(links.map((link) => sign(...link)))).join('');
      assert.deepEqual(findChainEnd({ cert: await pem(cert), ca: await pem(ca) }), {
        expiresMs: NOW + days * DAY_MS,
        lifeMs: (300 + days) * DAY_MS,
        subject: `CN=${first}`,
        isAuthority: first !== 'leaf',
      });
    });
});

describe('a certificate that ends soon', () => {
  const identityWith = async (leafDays: number, rootDays: number) => ({
    cert: await sign(leaf, root, leafDays),
    key: 'any',
    ca: await sign(root, root, rootDays),
  });
  const warningsOf = ({ network }: OutsideCluster) => network.logs.filter((line) => / warn .*expire/.test(line));

  it("shows in a node's metrics, status and log", async () => {
    const cluster = new OutsideCluster();
    const { network } = cluster;
    const runtime = { ...network.host('seed'), identity: await identityWith(365, 2) };
    const { server, cluster: members } = await cluster.node('seed', { runtime });
    const days = () =>
      [...metricsText(server).matchAll(/^rpcnet_certificate_\w+ (.+)$/gm)].map(([, s]) =>
        Math.round(Number(s) / 86_400),
      );
    await network.advance(130_000);
    assert.deepEqual(days(), [2, 302]);
    assert.equal((await network.run(members.inspector.status())).expiringAuthority, 'CN=root');
    assert.equal(warningsOf(cluster).length, 1);
    assert.match(warningsOf(cluster).join(), /the authority of this certificate expires soon.*CN=root.*2026-01-03/);
  });

  for (const [leafDays, rootDays, warning] of [
    [2, 900, /^web \S+ warn +this certificate expires soon.*CN=leaf[^,]*$/],
    [365, 2, /^web \S+ warn +the authority of this certificate expires soon.*CN=root[^,]*$/],
    [-1, 900, /this certificate has expired/],
    [31, 900, /^$/],
  ] as const)
    it(`is logged once by a pool if due: ${leafDays} days, and ${rootDays} for its authority`, async () => {
      const cluster = new OutsideCluster();
      await cluster.worker('seed');
      const runtime = { ...cluster.clientHost(), identity: await identityWith(leafDays, rootDays) };
      const { call } = cluster.caller({ runtime, idleConnectionMs: 1_000 });
      for (let i = 0; i < 3; i++) await call().then(() => cluster.network.advance(5_000));
      assert.match(warningsOf(cluster).join(), warning);
      assert.ok(warningsOf(cluster).length <= 1);
    });
});
