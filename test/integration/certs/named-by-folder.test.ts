import assert from 'node:assert/strict';
import { readFileSync, renameSync, rmSync } from 'node:fs';
import { join } from 'node:path';
import { describe, it } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';
import { systemClock } from '../../../src/base/system/system-clock.ts';
import { writeCertificates } from '../../../src/cli/commands/certs.ts';
import { withFlagNames } from '../../../src/cli/terminal/flag-names.ts';
import { type JoinOptions, joinCluster } from '../../../src/node/join-cluster.ts';
import { generatorProject } from '../../support/generator-project.ts';

async function folderOf(node: string[], client: string[] = []): Promise<string> {
  const out = generatorProject({});
  await writeCertificates({ out, node, client });
  return out;
}

async function nameIn(identity: string, options: JoinOptions = {}): Promise<string> {
  const node = await joinCluster({ identity, closeOnSignal: false, ...options });
  const nodeId = node.cluster.localNodeId();
  await node.close({ graceMs: 0 });
  return nodeId;
}

const ADDRESS = /^127\.0\.0\.1:\d+$/;

describe('a node without a nodeId', () => {
  it('has the name in the only certificate of a node, beside those of clients and operators', async () => {
    assert.equal(await nameIn(await folderOf(['eu/gpu 1', '*'], ['alice'])), 'eu/gpu 1');
  });

  it('asks for the name if there are several, and takes the one that it has the key of', async () => {
    const folder = await folderOf(['gpu-1', 'gpu-2']);
    await assert.rejects(nameIn(folder), ({ message }: Error) =>
      /\(gpu-1, gpu-2\): set --node-id/.test(withFlagNames(message)),
    );
    assert.equal(await nameIn(folder, { nodeId: 'gpu-1' }), 'gpu-1');
    rmSync(join(folder, 'gpu-1_key.pem'));
    assert.equal(await nameIn(folder), 'gpu-2');
  });

  it('uses its renewed files, also after those of another node were added', { timeout: 30_000 }, async (t) => {
    const out = await folderOf(['gpu-1']);
    const schedule = t.mock.method(systemClock, 'schedule');
    await using node = await joinCluster({ identity: out, closeOnSignal: false });
    const { server } = node;
    await writeCertificates({ out, node: ['gpu-1', 'gpu-2'], force: true });
    const renewed = readFileSync(join(out, 'gpu-1_cert.pem'), 'utf8');
    // A minute passes.
    for (const {
      arguments: [delayMs, task],
    } of schedule.mock.calls)
      if (delayMs === 60_000) task();
    while (server.settings.cert !== renewed) await sleep(5, undefined, { signal: t.signal });
    assert.equal(node.cluster.localNodeId(), 'gpu-1');
  });

  it('names the key that is missing', async () => {
    const folder = await folderOf(['gpu-1']);
    rmSync(join(folder, 'gpu-1_key.pem'));
    await assert.rejects(nameIn(folder), /File not found: .*gpu-1_key\.pem/);
  });

  it('is called after its address if the folder has the shared certificate too', async () => {
    const out = generatorProject({});
    await writeCertificates({ out });
    await writeCertificates({ out, node: ['gpu-1'] });
    assert.match(await nameIn(out), ADDRESS);
  });

  it('has the name in a secret of Kubernetes, unless its own rule says who may join', async () => {
    const folder = await folderOf(['gpu-1']);
    for (const [from, to] of Object.entries({
      'gpu-1_cert.pem': 'tls.crt',
      'gpu-1_key.pem': 'tls.key',
      'ca_cert.pem': 'ca.crt',
    }))
      renameSync(join(folder, from), join(folder, to));
    assert.equal(await nameIn(folder), 'gpu-1');
    assert.match(await nameIn(folder, { authorize: () => true }), ADDRESS);
  });
});
