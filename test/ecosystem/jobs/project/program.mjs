// A worker or a gateway that a test can kill: node program.mjs SETTINGS. It prints a line when it
// is ready, which for a gateway is its URL.
import { createPool, joinCluster } from 'rpcnet/cluster';
import { Jobs } from 'rpcnet/jobs';
import { createGateway, resume, studio, studioService } from './studio.mjs';

const { role, seed, folder, capacity, methods, options, cap, isOutside } = JSON.parse(process.argv[2]);
const place = { seeds: [seed], listen: '127.0.0.1:0' };
// The process ends with the test's own.
process.stdin.on('end', () => process.exit(1)).resume();

if (role === 'worker') {
  const service = { ...studioService(folder, process.pid), capacity };
  await joinCluster({ ...place, tags: { role }, services: [service] });
  console.log('ready');
} else {
  const workers = { tenantLimits: (tenant) => (tenant === 'capped' ? { maxRunningCalls: cap } : undefined) };
  const target = isOutside ? createPool({ seeds: [seed] }) : await joinCluster({ ...place, ...(cap && { workers }) });
  const jobsOf = (name) =>
    new Jobs(target, studio.methods[name], { ...options, ...(['count', 'transcribe'].includes(name) && { resume }) });
  const gateway = createGateway(target, Object.fromEntries(methods.map((name) => [name, jobsOf(name)])));
  target.server?.onClose(() => gateway.close());
  console.log(`http://${await gateway.listen('127.0.0.1:0')}`);
}
