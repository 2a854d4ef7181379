import assert from 'node:assert/strict';
import { once } from 'node:events';
import { createServer, type ServerResponse } from 'node:http';
import { type AddressInfo, connect } from 'node:net';
import { it } from 'node:test';
import { z } from 'zod';
import { createConsoleLogger } from '../../../src/base/system/console-logger.ts';
import { HttpGateway } from '../../../src/http.ts';
import { defineService } from '../../../src/index.ts';
import { resolveRuntime } from '../../../src/rpc/runtime/runtime.ts';

it('above its limit, a gateway cuts off only responses that have stalled for a minute', {
  timeout: 60_000,
}, async (test) => {
  const files = defineService('Files', { get: { output: z.string(), safe: true } });
  const lines: string[] = [];
  const logger = createConsoleLogger({ level: 'warn', write: (line) => lines.push(line) });
  // JSON has six bytes for each of these: more than the system's buffers take.
  const service = files.implement({ get: () => '\0'.repeat(2_000_000) });
  let skippedMs = 0;
  const system = resolveRuntime({});
  const runtime = { ...system, clock: { ...system.clock, now: () => system.clock.now() + skippedMs } };
  const gateway = new HttpGateway(service, { maxBufferedBytes: 67_108_864, logger, runtime }).route(
    '/',
    files.methods.get,
  );
  const responses: ServerResponse[] = [];
  const http = createServer(gateway.listener).on('request', (_, response) => responses.push(response));
  await once(http.listen(0, '127.0.0.1'), 'listening');
  test.after(() => http.close().closeAllConnections());
  const { port } = http.address() as AddressInfo;
  const stall = async (): Promise<void> => {
    const socket = connect(port, '127.0.0.1').on('error', () => undefined);
    test.after(() => socket.destroy());
    socket.write('GET / HTTP/1.1\r\nhost: a\r\n\r\n');
    await once(socket, 'readable');
  };
  for (let client = 0; client < 7; client++) await stall();
  const read = async (): Promise<number> => (await (await fetch(`http://127.0.0.1:${port}/`)).arrayBuffer()).byteLength;
  assert.equal(await read(), 12_000_002);
  assert.deepEqual(lines, []);
  skippedMs = 60_000;
  assert.equal(await read(), 12_000_002);
  assert.ok(responses.slice(0, 7).some(({ destroyed }) => destroyed));
  assert.match(lines.join(), /too many large responses are unread/);
});
