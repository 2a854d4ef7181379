// npm run bench -- files: the peak memory of a gateway and its worker for a file of 300 MB, beside that for 30 MB.
// A second table has the CPU time for a gigabyte, beside HTTPS and grpc-js.
import assert from 'node:assert/strict';
import { once } from 'node:events';
import { type IncomingMessage, request } from 'node:http';
import { text } from 'node:stream/consumers';
import { pipeline } from 'node:stream/promises';
import { parseArgs } from 'node:util';
import { createDevelopmentCertificates } from '../../src/index.ts';
import { BenchProcess } from '../shared/bench-process.ts';
import { positive, selectParts } from '../shared/flags.ts';
import { formatTable } from '../shared/format.ts';
import type { FilesCommand } from './node-process.ts';
import { printTransferCpu } from './transfer-cpu.ts';

type Transfer = 'upload' | 'multipart' | 'download';

const MB = 1_000_000;
const MAX_RATIO = 1.5;

const { values } = parseArgs({
  options: {
    only: { type: 'string' },
    rounds: { type: 'string', default: '11' },
    mb: { type: 'string', default: '100' },
  },
});
const parts = selectParts(['memory', 'cpu'], values.only);
const plan = { rounds: positive('rounds', values.rounds), bytes: positive('mb', values.mb) * MB };

const { ca, node } = await createDevelopmentCertificates();
if (parts.includes('memory')) await printPeaks();
if (parts.includes('cpu')) await printTransferCpu(plan);

async function printPeaks(): Promise<void> {
  const rows: string[][] = [];
  for (const transfer of ['upload', 'multipart', 'download'] as const) {
    const small = await measurePeaks(transfer, 30 * MB);
    const large = await measurePeaks(transfer, 300 * MB);
    for (const role of ['gateway', 'worker'] as const) {
      const ratio = large[role] / small[role];
      rows.push([
        transfer,
        role,
        ...[small, large].map((peaks) => `${Math.round(peaks[role] / MB)} MB`),
        ratio.toFixed(2),
      ]);
      if (ratio > MAX_RATIO) process.exitCode = 1;
    }
  }
  console.log(
    formatTable(['transfer', 'process', 'peak for 30 MB', 'peak for 300 MB', `ratio (at most ${MAX_RATIO})`], rows),
  );
}

/** With new processes, because a peak never falls. */
async function measurePeaks(transfer: Transfer, bytes: number): Promise<Record<'gateway' | 'worker', number>> {
  const worker = new BenchProcess<FilesCommand>('files/node');
  const gateway = new BenchProcess<FilesCommand>('files/node');
  try {
    const address = (await worker.ask({ kind: 'worker', cert: node.cert, key: node.key })) as string;
    const origin = `http://${await gateway.ask({ kind: 'gateway', worker: address, ca: ca.cert })}`;
    assert.equal(
      await (transfer === 'download' ? download(origin, bytes) : upload(origin, bytes, transfer === 'multipart')),
      bytes,
    );
    return {
      gateway: (await gateway.ask({ kind: 'peak' })) as number,
      worker: (await worker.ask({ kind: 'peak' })) as number,
    };
  } finally {
    await Promise.all([gateway.end(), worker.end()]);
  }
}

/** Returns how many bytes the worker got. */
async function upload(origin: string, bytes: number, isForm: boolean): Promise<number> {
  const headers = {
    'content-type': isForm ? 'multipart/form-data; boundary=boundary-of-the-form' : 'application/octet-stream',
  };
  const sent = request(`${origin}/upload?bytes=${bytes}`, { method: 'POST', headers });
  const chunk = Buffer.alloc(MB, 'x');
  function* body(): Generator<string | Buffer> {
    if (isForm)
      yield '--boundary-of-the-form\r\ncontent-disposition: form-data; name="file"; filename="file.bin"\r\n\r\n';
    for (let done = 0; done < bytes; done += MB) yield chunk;
    if (isForm) yield '\r\n--boundary-of-the-form--\r\n';
  }
  const [[response]] = await Promise.all([once(sent, 'response'), pipeline(body, sent)]);
  return Number(await text(response as IncomingMessage));
}

/** Returns how many bytes came. */
async function download(origin: string, bytes: number): Promise<number> {
  const [response] = await once(request(`${origin}/download?bytes=${bytes}`).end(), 'response');
  let received = 0;
  for await (const chunk of response as AsyncIterable<Buffer>) received += chunk.length;
  return received;
}
