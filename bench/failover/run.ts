// npm run bench -- failover [--only loopback|containers] [--quick]: what callers notice when workers fail.
import { parseArgs } from 'node:util';
import { measureContainers } from './containers.ts';

const { only, quick } = parseArgs({
  options: { only: { type: 'string' }, quick: { type: 'boolean', default: false } },
}).values;
if (only !== undefined && only !== 'loopback' && only !== 'containers') {
  console.error(`Expected --only to be loopback or containers, got ${only}`);
  process.exit(2);
}
if (only !== 'containers') await import('./loopback.ts');
if (only !== 'loopback') console.log(await measureContainers(quick));
