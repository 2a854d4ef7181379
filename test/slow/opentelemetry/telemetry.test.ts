import assert from 'node:assert/strict';
import { execFile } from 'node:child_process';
import { once } from 'node:events';
import { mkdtemp, rm, writeFile } from 'node:fs/promises';
import { createServer } from 'node:http';
import type { AddressInfo } from 'node:net';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { text } from 'node:stream/consumers';
import { it } from 'node:test';
import { promisify } from 'node:util';
import { createDevelopmentCertificates, Server } from 'rpcnet';
import { greetingService } from '../../../examples/greeting/generated/greeting/index.ts';

it('a program with the telemetry of the example sends traces and metrics to a collector', async () => {
  const received = new Map<string, string>();
  const collector = createServer(async (request, response) => {
    received.set(request.url ?? '', await text(request));
    response.end();
  }).listen(0, '127.0.0.1');
  await once(collector, 'listening');
  const folder = await mkdtemp(join(tmpdir(), 'rpcnet-telemetry-'));
  const { ca, node } = await createDevelopmentCertificates();
  await writeFile(join(folder, 'ca_cert.pem'), ca.cert);
  const server = new Server({ ...node, transport: 'tls' }).register(
    greetingService({ greet: (name) => `Hello, ${name}!` }),
  );
  const env = {
    ...process.env,
    CERT_DIR: folder,
    GREETING_ADDR: await server.listen('127.0.0.1:0'),
    OTEL_EXPORTER_OTLP_ENDPOINT: `http://127.0.0.1:${(collector.address() as AddressInfo).port}`,
  };
  const args = ['--import', 'tsx', '--import', './examples/telemetry/telemetry.ts', 'examples/greeting/client.ts'];
  try {
    const { stdout } = await promisify(execFile)(process.execPath, args, { env, timeout: 30_000 });
    assert.match(stdout, /^Hello, Ada!\n/u);
    assert.match(received.get('/v1/traces') ?? '', /GreetingService\.greet/u);
    assert.match(received.get('/v1/metrics') ?? '', /rpc\.client\.call\.duration/u);
  } finally {
    await server.close();
    collector.close();
    await rm(folder, { recursive: true });
  }
});
