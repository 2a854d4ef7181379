import { joinCluster } from 'rpcnet/cluster';
import { compressor } from './compressor.ts';
import { reportReady } from './deployment.ts';
import { compressionService } from './generated/compression/index.ts';
import { settings } from './settings.ts';

const { nodeId } = settings;
// The capacity is how many jobs this worker runs at once. Further jobs wait in Redis.
const services = [{ ...compressionService(compressor(nodeId)), capacity: 1 }];
const node = await joinCluster({ ...settings, tags: { role: 'worker' }, services });

await reportReady(node, `${nodeId} is ready. To see what happens without it: kill -9 ${process.pid}`, services);
