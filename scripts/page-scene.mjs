// One program of the cluster in the pictures of the live page: a gateway, a worker that pretends to run a model or to search, or the clients.
import { setTimeout as sleep } from 'node:timers/promises';
import { Client, defineService, stream } from 'rpcnet';
import { ClusterClient, joinCluster, WorkerRegistry } from 'rpcnet/cluster';
import { z } from 'zod';

const { NODE_ID = '', SEEDS = '', CERT = '', KEY = '', CA = '' } = process.env;
const [role] = NODE_ID.split('-');
const identity = { cert: CERT, key: KEY, ca: CA };

const assistant = defineService('Assistant', {
  answer: { input: z.string(), output: z.string() },
  suggest: { input: z.string(), output: z.array(z.string()) },
});
const model = defineService('Model', { generate: { input: z.string(), output: stream(z.string()), idempotent: true } });
const search = defineService('Search', { find: { input: z.string(), output: z.array(z.string()), idempotent: true } });

const programs = { gateway: runGateway, llm: runModel, search: runSearch, clients: runClients };
await programs[role]();
process.once('disconnect', () => process.exit());

async function runGateway() {
  const handler = {
    async answer(question) {
      const pages = await pagesAbout.find(question);
      let answer = '';
      for await (const word of models.generate(`${question} ${pages.join(' ')}`)) answer += word;
      return answer;
    },
    suggest: (text) => pagesAbout.find(text),
  };
  const node = await join([assistant.implement(handler)]);
  const workers = new ClusterClient(new WorkerRegistry(node.cluster, 'leastConnections', { workerFilter: {} }));
  const models = model.client(workers.channel('role=llm'));
  const pagesAbout = search.client(workers.channel('role=search'));
  const admin = await node.server.enableAdmin({ address: '127.0.0.1:0' });
  process.send({ address: node.server.address, url: `http://${admin.address}` });
}

async function runModel() {
  const msForWord = 12 + 6 * Math.random();
  const handler = {
    async *generate(prompt) {
      for (const word of prompt.split(' ')) {
        await sleep(msForWord * (0.5 + Math.random()));
        work(1.5);
        yield word;
      }
    },
  };
  await join([{ ...model.implement(handler), capacity: 16 }]);
  process.send({});
}

async function runSearch() {
  const handler = {
    async find(text) {
      await sleep(2 + 10 * Math.random() ** 3);
      work(0.4);
      return Array.from({ length: 4 + Math.floor(12 * Math.random()) }, (_, i) => `${text}-${i}`);
    },
  };
  await join([search.implement(handler)]);
  process.send({});
}

/** Calls come in waves, as those of people do. */
async function runClients() {
  const gateways = await Promise.all(SEEDS.split(',').map((address) => Client.connect(address, identity)));
  process.send({});
  const assistants = gateways.map((gateway) => assistant.client(gateway));
  const begun = performance.now();
  for (let i = 0; ; i++) {
    const wave =
      1 + 0.4 * Math.sin((performance.now() - begun) / 9_000) + 0.2 * Math.sin((performance.now() - begun) / 2_500);
    await sleep((20 / wave) * (0.5 + Math.random()));
    const client = assistants[Math.random() < 0.6 ? 0 : 1];
    const call = i % 3 === 0 ? client.answer(`question-${i}`) : client.suggest(`word-${i}`);
    call.catch((error) => console.error(error.message));
  }
}

function join(services) {
  return joinCluster({ identity, nodeId: NODE_ID, seeds: SEEDS === '' ? [] : [SEEDS], tags: { role }, services });
}

/** Keeps the processor busy. */
function work(ms) {
  for (const end = performance.now() + ms; performance.now() < end; );
}
