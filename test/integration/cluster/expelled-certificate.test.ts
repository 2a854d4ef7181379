import assert from 'node:assert/strict';
import { X509Certificate } from 'node:crypto';
import { it } from 'node:test';
import { Server } from '../../../src/node/server.ts';
import {
  createDevelopmentAuthority,
  type MadeCertificate,
} from '../../../src/transports/certs/development-certificates.ts';
import '../../../src/cluster.ts';

it('an expelled node cannot come back with another signature on its certificate', async (t) => {
  const authority = await createDevelopmentAuthority();
  const logger = { debug() {}, info() {}, warn() {}, error() {} };
  const start = async (identity: MadeCertificate, nodeId: string, seeds: string[]) => {
    const server = new Server({ ...identity, ca: authority.cert, clientAuth: 'require', logger });
    t.after(() => server.close({ graceMs: 0 }));
    const address = await server.listen('127.0.0.1:0');
    return { address, cluster: await server.enableCluster({ nodeId, seeds, authorize: () => true }) };
  };
  const seed = await start(await authority.issue(), 'seed', []);
  const stolen = await authority.issue();
  await start(stolen, 'thief', [seed.address]);
  await seed.cluster.security.expel('thief', 'stolen');

  const cert = withOtherSignature(stolen.cert);
  assert.notEqual(new X509Certificate(cert).fingerprint256, new X509Certificate(stolen.cert).fingerprint256);
  await assert.rejects(start({ ...stolen, cert }, 'back', [seed.address]), {
    code: 'PERMISSION_DENIED',
    message: /"thief" was expelled/,
  });
  await start(await authority.issue(), 'honest', [seed.address]);
});

/** If (r, s) is a signature of P-256, so is (r, n - s). */
function withOtherSignature(cert: string): string {
  const [signed, algorithm, bits] = partsOf(new X509Certificate(cert).raw) as [Buffer, Buffer, Buffer];
  const [r, s] = partsOf(bits.subarray(3)) as [Buffer, Buffer];
  const other = (P256_ORDER - BigInt(`0x${s.toString('hex', 2)}`)).toString(16);
  const digits = other.length % 2 === 1 ? `0${other}` : other.replace(/^[89a-f]/, '00$&');
  const signature = element(0x30, r, element(0x02, Buffer.from(digits, 'hex')));
  return new X509Certificate(element(0x30, signed, algorithm, element(0x03, Buffer.of(0), signature))).toString();
}

const P256_ORDER = 0xffffffff00000000ffffffffffffffffbce6faada7179e84f3b9cac2fc632551n;

/** The elements of a DER sequence. */
function partsOf(der: Buffer): Buffer[] {
  const lengthBytes = (at: number): number => Math.max(0, der.readUInt8(at + 1) - 0x80);
  const parts: Buffer[] = [];
  for (let at = 2 + lengthBytes(0); at < der.length; ) {
    const count = lengthBytes(at);
    const end = at + 2 + count + (count === 0 ? der.readUInt8(at + 1) : der.readUIntBE(at + 2, count));
    parts.push(der.subarray(at, end));
    at = end;
  }
  return parts;
}

function element(tag: number, ...parts: Buffer[]): Buffer {
  const content = Buffer.concat(parts);
  const { length } = content;
  return Buffer.concat([length < 0x80 ? Buffer.of(tag, length) : Buffer.of(tag, 0x82, length >> 8, length), content]);
}
