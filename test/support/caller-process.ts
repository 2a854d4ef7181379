import { Client } from '../../src/rpc/client/client.ts';
import { scenarioInput } from './child-scenario.ts';

/** Calls `Test.work` once over QUIC, and prints the response. */
const { address, ca } = scenarioInput() as { readonly address: string; readonly ca: string };

const client = await Client.connect(address, { ca, transport: 'quic' });
console.log(JSON.stringify(Buffer.from(await client.callRaw('Test.work', Buffer.alloc(0))).toString()));
await client.close();
