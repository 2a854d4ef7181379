import { z } from 'zod';
import { HttpGateway } from '../../src/http.ts';
import { Client, defineService, Server, stream } from '../../src/index.ts';
import { answerCommands } from '../shared/answer-commands.ts';

/** What a process of `npm run bench -- files` is told. A worker or gateway returns its address, and `peak` its largest RSS in bytes. */
export type FilesCommand =
  | { readonly kind: 'worker'; readonly cert: string; readonly key: string }
  | { readonly kind: 'gateway'; readonly worker: string; readonly ca: string }
  | { readonly kind: 'peak' };

const Size = z.object({ bytes: z.number() });
const Bytes = stream(z.instanceof(Uint8Array));
const files = defineService('Files', {
  upload: { input: [Size, Bytes], output: z.number() },
  download: { input: Size, output: Bytes, safe: true },
});

const service = files.implement({
  async upload(_size, file) {
    let bytes = 0;
    for await (const chunk of file) bytes += chunk.length;
    return bytes;
  },
  async *download({ bytes }) {
    // New memory for each chunk, as from a file.
    for (let rest = bytes; rest > 0; rest -= 65_536) yield Buffer.alloc(Math.min(rest, 65_536), 'x');
  },
});

answerCommands<FilesCommand>(async (command) => {
  if (command.kind === 'peak') return process.resourceUsage().maxRSS * 1024;
  if (command.kind === 'worker')
    return new Server({ cert: command.cert, key: command.key }).register(service).listen('127.0.0.1:0');
  return new HttpGateway(await Client.connect(command.worker, { ca: command.ca }))
    .route('/upload', files.methods.upload)
    .route('/download', files.methods.download, { download: { fileName: 'file.bin' } })
    .listen('127.0.0.1:0');
});
