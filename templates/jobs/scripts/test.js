// `npm test`: runs the tests with a real Redis. Their keys and files are separate from those of any other run.
import { spawnSync } from 'node:child_process';
import { randomUUID } from 'node:crypto';
import { mkdtempSync, readdirSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { provideRedis } from './redis.js';

const folder = mkdtempSync(join(tmpdir(), 'compression-test-'));
const redis = await provideRedis(folder);
const env = { ...process.env, DATA_FOLDER: folder, REDIS_PREFIX: `test-${randomUUID()}`, JWT_SECRET: randomUUID(), WEBHOOK_URL: '' };
const tests = readdirSync('dist', { recursive: true, encoding: 'utf8' }).filter((path) => path.endsWith('.test.js'));
const { status } = spawnSync(process.execPath, ['--enable-source-maps', '--test', ...tests.map((path) => join('dist', path))], {
  env,
  stdio: 'inherit',
});
await redis.stop();
rmSync(folder, { recursive: true });
process.exitCode = status ?? 1;
