// Runs jobs until its input ends. It then closes them, and must end without `process.exit`.
import { text } from 'node:stream/consumers';
import { createPool } from 'rpcnet/cluster';
import { Jobs } from 'rpcnet/jobs';
import { studio } from './studio.mjs';

const { seed, redis } = JSON.parse(process.argv[2]);
const pool = createPool({ seeds: [seed] });
const jobs = new Jobs(pool, studio.methods.charge, { redis });
await text(process.stdin);
await jobs.close();
await pool.close();
