// A worker or a gateway that a test can kill: node program.mjs SETTINGS. It prints a line when it
// is ready, which for a gateway is its URL.
import { appendFileSync } from 'node:fs';
import { setTimeout as sleep } from 'node:timers/promises';
import { createPool, joinCluster } from 'rpcnet/cluster';
import { Jobs } from 'rpcnet/jobs';
import { createGateway, resume, studio, studioService } from './studio.mjs';

const { role, seed, folder, capacity, methods, options, cap, isOutside, books } = JSON.parse(process.argv[2]);
const place = { seeds: [seed], listen: '127.0.0.1:0' };
// The process ends with the test's own.
process.stdin.on('end', () => process.exit(1)).resume();

if (role === 'worker') {
  const service = { ...studioService(folder, process.pid), capacity };
  await joinCluster({
    ...place,
    tags: { role },
    services: [service],
    ...(books && { server: { interceptors: [charge] } }),
  });
  console.log('ready');
} else {
  const workers = { tenantLimits: (tenant) => (tenant === 'capped' ? { maxRunningCalls: cap } : undefined) };
  const target = isOutside ? createPool({ seeds: [seed] }) : await joinCluster({ ...place, ...(cap && { workers }) });
  const jobsOf = (name) =>
    new Jobs(target, studio.methods[name], {
      ...options,
      ...(books && { onEnd }),
      ...(['count', 'transcribe'].includes(name) && { resume }),
    });
  const gateway = createGateway(target, Object.fromEntries(methods.map((name) => [name, jobsOf(name)])));
  target.server?.onClose(() => gateway.close());
  console.log(`http://${await gateway.listen('127.0.0.1:0')}`);
}

/** With the setting `books`, each run of a handler charges by its job's id. */
function charge(next) {
  return (call) => {
    const { jobId } = call.context;
    if (jobId !== undefined) book({ event: 'charge', id: jobId });
    return next(call);
  };
}

/** Takes a while, as a webhook does, so that a kill can interrupt it. */
async function onEnd({ id, state, tenant, user, request, result, error }) {
  book({ event: 'begin', id });
  await sleep(100);
  if (state !== 'succeeded') book({ event: 'refund', id });
  book({ event: 'report', id, report: { state, tenant, user, request, result, code: error?.code } });
}

/** Adds a line of JSON to the file that the setting `books` names. */
function book(entry) {
  appendFileSync(books, `${JSON.stringify(entry)}\n`);
}
