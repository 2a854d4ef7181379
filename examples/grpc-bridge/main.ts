/** Moves a service from gRPC to RpcNet, while callers of both kinds keep their code. */
import { promisify } from 'node:util';
import * as grpc from '@grpc/grpc-js';
import { createDevelopmentCertificates, RpcError, type ServiceRegistration } from 'rpcnet';
import { joinCluster } from 'rpcnet/cluster';
import { loadBridge } from './bridge.ts';
import { callGrpc } from './call-grpc.ts';
import { AccountsClient, accountsMethods, accountsService } from './generated/accounts/index.ts';
import { Ledger } from './ledger.ts';
import { definition, PROTO_FILE, startOldService } from './old-service.ts';
import { serveGrpc } from './serve-grpc.ts';

const { ca, node } = await createDevelopmentCertificates();
const identity = { ...node, ca: ca.cert };
const caller = await joinCluster({ identity, listen: '127.0.0.1:0' });
const seeds = [caller.server.address ?? ''];
const startWorker = (service: ServiceRegistration) =>
  joinCluster({ identity, listen: '127.0.0.1:0', seeds, tags: { role: 'worker' }, services: [service] });

const ledger = new Ledger();
const bridge = loadBridge(PROTO_FILE, 'bank.Accounts', accountsMethods);
const accounts = caller.client(AccountsClient);

console.log('1. An RpcNet caller calls the gRPC service');
const old = await startOldService(ledger);
const oldClient = new grpc.Client(old.address, grpc.credentials.createInsecure());
const adapter = await startWorker(
  callGrpc(bridge, oldClient, (_method, error) => console.log(`   the bridge logs: ${error.message}`)),
);
console.log(`   balance: ${(await accounts.deposit('ada', 2n ** 53n + 1n)).cents}`);
await accounts.find('bob').catch((error: RpcError) => console.log(`   the caller gets: ${error.code}`));

console.log('2. An RpcNet worker replaces the gRPC service');
const worker = await startWorker(
  accountsService({
    find(accountId) {
      if (!ledger.has(accountId)) throw new RpcError('NOT_FOUND', 'No such account');
      return ledger.find(accountId);
    },
    deposit: (accountId, cents) => ledger.deposit(accountId, cents, 'by RpcNet'),
    async *entries(accountId) {
      yield* ledger.entries(accountId);
    },
  }),
);
await adapter.close();
oldClient.close();
await promisify(old.server.tryShutdown.bind(old.server))();
console.log(`   balance: ${(await accounts.deposit('ada', 2n)).cents}`);

console.log('3. A gRPC caller calls the RpcNet worker');
const listener = await serveGrpc(bridge, caller.workers.channel(), { port: 0 });
const OldCaller = grpc.makeClientConstructor(definition, 'Accounts');
const oldCaller = new OldCaller(`127.0.0.1:${listener.port}`, grpc.credentials.createInsecure());
for await (const { cents, note } of oldCaller.entries!({ accountId: 'ada' })) console.log(`   ${cents} ${note}`);

oldCaller.close();
await listener.close();
await worker.close();
await caller.close();
