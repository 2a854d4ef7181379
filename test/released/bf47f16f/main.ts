// Written for bf47f16f (0.1.0) and frozen: it must compile and run with every later version.
import assert from 'node:assert/strict';
import { once } from 'node:events';
import { createServer } from 'node:http';
import type { AddressInfo } from 'node:net';
import { buffer } from 'node:stream/consumers';
import { createDevelopmentCertificates } from 'rpcnet';
import { joinCluster } from 'rpcnet/cluster';
import { HttpGateway } from 'rpcnet/http';
import { startGateway } from 'rpcnet/models';
import { ShopClient, shopMethods, shopService } from './generated/shop/index.ts';

const files = new Map<string, Uint8Array>();
const service = shopService({
  async store(name, file) {
    const bytes = await buffer(file);
    files.set(name, bytes);
    return bytes.length;
  },
  async *load(name) {
    yield files.get(name) ?? new Uint8Array();
  },
});
const { ca, node } = await createDevelopmentCertificates();
const common = { identity: { cert: node.cert, key: node.key, ca: ca.cert }, listen: '127.0.0.1:0', profile: 'local' } as const;
const caller = await joinCluster(common);
const worker = await joinCluster({ ...common, seeds: [caller.server.address as string], tags: { role: 'worker' }, services: [service] });

const shop = caller.client(ShopClient);
const catalog = 'tea, cake\n'.repeat(20_000);
assert.equal(await shop.store('blob', new Blob([catalog])), catalog.length);
assert.equal(await shop.store('array', [Buffer.from('tea'), Buffer.from('cake')]), 7);
assert.equal(await shop.store('function', () => shop.load('blob')), catalog.length);
assert.equal(String(await buffer(shop.load('function'))), catalog);

const http = new HttpGateway(caller.workers.channel())
  .route('/store', shopMethods.store, { maxFileBytes: 2 ** 20 })
  .route('/load', shopMethods.load, { download: ({ request }) => ({ fileName: `${request.name}.txt` }) });
const address = await http.listen('127.0.0.1:0');
const form = new FormData();
form.set('name', 'form');
form.set('file', new Blob([catalog]), 'catalog.txt');
const upload = await fetch(`http://${address}/store`, { method: 'POST', body: form });
assert.equal(await upload.json(), catalog.length);
const download = await fetch(`http://${address}/load?name=form`);
assert.match(download.headers.get('content-disposition') ?? '', /form\.txt/);
assert.equal(await download.text(), catalog);

const servers = ['small', 'large'].map((id) =>
  createServer((request, response) => {
    const choices = [{ index: 0, message: { role: 'assistant', content: `from ${id}` }, finish_reason: 'stop' }];
    const body = request.url === '/v1/models' ? { object: 'list', data: [{ id, object: 'model' }] } : { choices };
    request.resume().on('end', () => response.setHeader('content-type', 'application/json').end(JSON.stringify(body)));
  }),
);
await Promise.all(servers.map((server) => once(server.listen(0, '127.0.0.1'), 'listening')));
const gateway = await startGateway({
  servers: servers.map((server) => `http://127.0.0.1:${(server.address() as AddressInfo).port}`),
  models: ['small', 'large'],
  http: '127.0.0.1:0',
});

async function ask(model: string): Promise<string | undefined> {
  const body = JSON.stringify({ model, messages: [{ role: 'user', content: 'Hi' }] });
  const headers = { 'content-type': 'application/json' };
  const response = await fetch(`${gateway.url}/chat/completions`, { method: 'POST', headers, body });
  return ((await response.json()) as { choices: { message: { content: string } }[] }).choices[0]?.message.content;
}
assert.deepEqual([await ask('small'), await ask('large')], ['from small', 'from large']);

await Promise.all([gateway, http, caller, worker].map((part) => part.close()));
for (const server of servers) server.close().closeAllConnections();
console.log('done');
