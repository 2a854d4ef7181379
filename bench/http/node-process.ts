// The worker, or an HTTP server in front of it.
import { Client, defineService, type MethodDescriptor, Server, type ServiceRegistration } from '../../src/index.ts';
import { answerCommands } from '../shared/answer-commands.ts';
import { RoundProfiler } from '../shared/round-profiler.ts';
import { createRows, type Row, reviveDates } from '../shared/rows.ts';
import { rowsMethods, rowsService } from './generated/rows/index.ts';

export interface Settings {
  readonly definition: 'generated' | 'zod';
  readonly identity: { readonly cert: string; readonly key: string; readonly ca: string };
}

export type NodeCommand =
  /** Starts a server, and returns its address. */
  | { readonly kind: 'worker'; readonly settings: Settings }
  | { readonly kind: 'gateway' | 'fastify'; readonly settings: Settings; readonly worker: string }
  /** Returns the microseconds of CPU that all threads have used. */
  | { readonly kind: 'usage' }
  | { readonly kind: 'startProfile' }
  | { readonly kind: 'writeProfile'; readonly path: string };

interface Methods {
  readonly list: MethodDescriptor<{ table: string }, Row[]>;
  readonly save: MethodDescriptor<{ rows: Row[] }, number>;
}

const TABLES: Readonly<Record<string, Row[]>> = { small: createRows(1), large: createRows(100) };
const profiler = new RoundProfiler();

answerCommands<NodeCommand>(async (command) => {
  switch (command.kind) {
    case 'worker': {
      const server = new Server(command.settings.identity).register((await define(command.settings)).service);
      await server.listen('127.0.0.1:0');
      return server.address;
    }
    case 'gateway':
    case 'fastify': {
      const client = await Client.connect(command.worker, command.settings.identity);
      return (command.kind === 'gateway' ? startGateway : startFastify)(
        client,
        (await define(command.settings)).methods,
      );
    }
    case 'usage': {
      const { user, system } = process.cpuUsage();
      return user + system;
    }
    case 'startProfile':
      return profiler.resume();
    case 'writeProfile':
      await profiler.pause();
      return profiler.write(command.path);
  }
});

async function define({
  definition,
}: Settings): Promise<{ readonly methods: Methods; readonly service: ServiceRegistration }> {
  const list = (table: string): Row[] => TABLES[table] ?? [];
  if (definition === 'generated')
    return { methods: rowsMethods, service: rowsService({ list, save: (rows) => rows.length }) };
  const [{ z }, { rowSchema }] = await Promise.all([import('zod'), import('../shared/row-schema.ts')]);
  const defined = defineService('RowsService', {
    list: { input: z.object({ table: z.string() }), output: z.array(rowSchema), safe: true },
    save: { input: z.object({ rows: z.array(rowSchema) }), output: z.number() },
  });
  return {
    methods: defined.methods,
    service: defined.implement({ list: ({ table }) => list(table), save: ({ rows }) => rows.length }),
  };
}

async function startGateway(client: Client, { list, save }: Methods): Promise<string> {
  const { HttpGateway } = await import('../../src/http.ts');
  return new HttpGateway(client).route('/list', list).route('/save', save).listen('127.0.0.1:0');
}

/** Fastify has no schemas here, and does not cancel a call whose client has left. */
async function startFastify(client: Client, { list, save }: Methods): Promise<string> {
  const app = (await import('fastify')).fastify();
  app.get<{ Querystring: { table: string } }>('/list', ({ query }) => client.unary(list, { table: query.table }));
  app.post<{ Body: { table: string } }>('/list', ({ body }) => client.unary(list, body));
  app.post<{ Body: { rows: Row[] } }>('/save', ({ body }) => {
    reviveDates(body.rows);
    return client.unary(save, body);
  });
  return new URL(await app.listen({ host: '127.0.0.1', port: 0 })).host;
}
