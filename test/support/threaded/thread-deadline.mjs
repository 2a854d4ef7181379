// Prints the time that a threaded handler has left of a timeout of 30 s. The server runs a bundle of
// this file, and the thread loads the file itself.
import { isMainThread } from 'node:worker_threads';
import { Client, createDevelopmentCertificates, defineService, Server, threaded } from 'rpcnet';

const Deadline = defineService('Deadline', { read: {} });

export default Deadline.implement({
  read: (context) => context.setResponseMetadata({ remaining: String(context.remainingMs()) }),
});

if (isMainThread) {
  const { ca, node } = await createDevelopmentCertificates();
  const server = new Server({ cert: node.cert, key: node.key, transport: 'tls' });
  server.register(threaded(Deadline, new URL('./thread-deadline.mjs', import.meta.url)));
  const client = await Client.connect(await server.listen('127.0.0.1:0'), { ca: ca.cert, transport: 'tls' });
  const onResponseMetadata = ({ remaining }) => console.log(remaining);
  await Deadline.client(client).read({ timeoutMs: 30_000, onResponseMetadata });
  await client.close();
  await server.close();
}
