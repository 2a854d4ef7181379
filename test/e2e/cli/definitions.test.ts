import assert from 'node:assert/strict';
import { execFile } from 'node:child_process';
import { describe, it } from 'node:test';
import { fileURLToPath } from 'node:url';
import { createDevelopmentCertificates, defineService, Server } from 'rpcnet';
import { z } from 'zod';
import { greetingService } from '../../../examples/greeting/generated/greeting/index.ts';
import { generatorProject } from '../../support/generator-project.ts';

const COMMAND = fileURLToPath(new URL('../../../dist/cli/rpcnet.js', import.meta.url));
const { ca, node } = await createDevelopmentCertificates();
const cwd = generatorProject({
  'certs/ca_cert.pem': ca.cert,
  'certs/test_cert.pem': node.cert,
  'certs/test_key.pem': node.key,
});

function run(...args) {
  return new Promise((resolve) =>
    execFile(process.execPath, [COMMAND, ...args], { cwd }, (error, stdout, stderr) =>
      resolve({ code: error?.code ?? 0, text: stdout + stderr }),
    ),
  );
}

/** Starts a gateway without methods, and a worker for each layout of a request. Returns the gateway's address. */
async function startCluster(t, requests, workerOptions = {}) {
  const seeds = [];
  async function startNode(nodeId, service, options) {
    const server = new Server({ ...node, ca: ca.cert, transport: 'tls' });
    t.after(() => server.close({ graceMs: 0 }));
    if (service) server.register(service);
    const address = await server.listen('127.0.0.1:0');
    await server.enableCluster({ nodeId, profile: 'local', seeds: [...seeds], ...options });
    if (seeds.length === 0) seeds.push(address);
  }
  await startNode('gateway');
  for (const [index, request] of requests.entries()) {
    const {
      name,
      methods: [greet],
    } = greetingService({ greet: String });
    const schema = { ...greet.method.schema, request };
    const fingerprint = String(requests.indexOf(request) + 1).repeat(16);
    await startNode(
      `worker-${index + 1}`,
      { name, methods: [{ ...greet, method: { ...greet.method, schema, fingerprint } }] },
      workerOptions,
    );
  }
  return seeds[0];
}

describe('rpcnet cluster check', () => {
  it('notes workers whose definitions are incompatible, and still exits with 0', async (t) => {
    const address = await startCluster(t, ['{name:string}', '{name:string}', '{name:bytes}']);
    const { code, text } = await run('cluster', 'check', address);
    assert.match(
      text,
      /^note: GreetingService\.greet has one definition at worker-1, worker-2, and an incompatible one at worker-3: .*string in the first/m,
    );
    assert.equal(code, 0);
    const { problems, notes } = JSON.parse((await run('cluster', 'check', address, '--json')).text);
    assert.deepEqual([problems.length, notes.length], [0, 1]);
  });

  it('has no note for definitions that differ, but are compatible', async (t) => {
    const { text } = await run(
      'cluster',
      'check',
      await startCluster(t, ['{name:string}', '{name:string,title?:string}']),
    );
    assert.match(text, /^2 nodes share a service; their definitions are compatible$/m);
  });

  it('says so if it cannot reach the workers to compare their definitions', async (t) => {
    const address = await startCluster(t, ['{name:string}', '{name:bytes}'], { advertiseAddress: '127.0.0.1:1' });
    assert.match(
      (await run('cluster', 'check', address)).text,
      /^note: the definitions of 2 of 2 nodes were not compared; worker-1: /m,
    );
  });
});

describe('a command at a node without methods', () => {
  it('says how to reach a worker, unless the server is in no cluster', async (t) => {
    const address = await startCluster(t, []);
    await using alone = new Server({ ...node, transport: 'tls' });
    const aloneAddress = await alone.listen('127.0.0.1:0');
    for (const [command, ...args] of [['methods'], ['call', 'GreetingService.greet']]) {
      assert.match((await run(command, address, ...args)).text, /has no methods.*--to role=worker/s);
      assert.match((await run(command, aloneAddress, ...args)).text, /has no methods\n$/);
    }
  });
});

describe('rpcnet call --to, in a cluster of several services', () => {
  it('chooses a worker that has the service, also if its name begins with that of another', async (t) => {
    const seed = await startCluster(t, []);
    const names = ['shop', 'shop.Cart', 'Mail'];
    for (const name of names) {
      const server = new Server({ ...node, ca: ca.cert, transport: 'tls' });
      t.after(() => server.close({ graceMs: 0 }));
      server.register(defineService(name, { who: { output: z.string() } }).implement({ who: () => `I am ${name}` }));
      await server.listen('127.0.0.1:0');
      await server.enableCluster({ profile: 'local', seeds: [seed], tags: { role: 'worker' } });
    }
    for (const name of names)
      assert.deepEqual(await run('call', seed, `${name}.who`, '--to', 'role=worker'), {
        code: 0,
        text: `"I am ${name}"\n`,
      });
  });
});
