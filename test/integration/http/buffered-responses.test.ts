import assert from 'node:assert/strict';
import { once } from 'node:events';
import { createServer, type ServerResponse } from 'node:http';
import { type AddressInfo, connect } from 'node:net';
import { it } from 'node:test';
import { z } from 'zod';
import { HttpGateway } from '../../../src/http.ts';
import { defineService } from '../../../src/index.ts';
import { createConsoleLogger } from '../../../src/system/console-logger.ts';

it('a gateway cuts off the oldest unread responses above its limit, and does not count those that were read', {
  timeout: 60_000,
}, async (test) => {
  const files = defineService('Files', { get: { output: z.string(), safe: true } });
  const lines: string[] = [];
  const logger = createConsoleLogger({ write: (line) => lines.push(line) });
  // JSON has six bytes for each of these: more than the system's buffers take.
  const service = files.implement({ get: () => '\0'.repeat(2_000_000) });
  const gateway = new HttpGateway(service, { maxBufferedBytes: 67_108_864, logger }).route('/', files.methods.get);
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
  await stall();
  for (let read = 0; read < 2; read++) await (await fetch(`http://127.0.0.1:${port}/`)).arrayBuffer();
  await stall();
  assert.deepEqual(lines, []);
  await stall();
  assert.deepEqual(
    [0, 3, 4].map((at) => responses[at]?.destroyed),
    [true, false, false],
  );
  assert.match(lines.join(), /too many large responses are unread/);
});
