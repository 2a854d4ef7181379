import { spawn } from 'node:child_process';
import { existsSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import type { TestContext } from 'node:test';
import { until } from '../integration/models/pool.ts';

/** Runs nginx with these blocks until the test ends, and then removes its folder. */
export async function runNginx(
  t: TestContext,
  blocks: string,
  folder: string = mkdtempSync(join(tmpdir(), 'nginx-')),
): Promise<void> {
  const paths = ['client_body', 'proxy', 'fastcgi', 'uwsgi', 'scgi']
    .map((name) => `${name}_temp_path ${name};`)
    .join(' ');
  writeFileSync(
    join(folder, 'nginx.conf'),
    `daemon off; master_process off; pid pid; events {} http { access_log off; ${paths}\n${blocks}\n}`,
  );
  const nginx = spawn('nginx', ['-p', folder, '-c', 'nginx.conf', '-e', 'stderr'], {
    stdio: ['ignore', 'ignore', 'inherit'],
  });
  t.after(() => {
    nginx.kill('SIGKILL');
    rmSync(folder, { recursive: true });
  });
  await until(() => existsSync(join(folder, 'pid')));
}
