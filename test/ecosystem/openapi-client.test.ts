import assert from 'node:assert/strict';
import { mkdirSync, symlinkSync } from 'node:fs';
import { join } from 'node:path';
import { describe, it } from 'node:test';
import { generatorProject, rpcnetGen } from '../support/generator-project.ts';
import { REPOSITORY } from '../unit/docs/markdown.ts';
import { shell, TOOLS } from './shell.ts';

const DEFINITION = `
  import type { int32, int64, Service } from 'rpcnet';
  export interface Größe { cm: int32 }
  export type ShopError = { kind: 'soldOut'; left: int32 } | { kind: 'closed' };
  export interface ShopService extends Service<ShopError> {
    /** @safe */
    find(note: string | null, since: Date | null, tags: string[], size?: Größe): Promise<string>;
    buy(id: int64, picture: Uint8Array, count: int32): Promise<{ id: int64 }>;
  }`;

const PROGRAM = `
  import createClient from 'openapi-fetch';
  import { HttpGateway } from 'rpcnet/http';
  import type { paths } from './api.js';
  import { shopError, shopMethods, shopService } from './generated/shop/index.js';

  const gateway = new HttpGateway(
    shopService({
      find: (note, since, tags, size) => JSON.stringify([note, since, tags, size]),
      buy(id, picture, count) {
        if (count > 1) throw shopError.soldOut({ left: picture.length });
        return { id: id + 1n };
      },
    }),
  );
  gateway.route('/shop/find', shopMethods.find).route('/shop/buy', shopMethods.buy);
  const client = createClient<paths>({ baseUrl: 'http://' + (await gateway.listen('127.0.0.1:0')) });

  for (const query of [
    { note: 'Ada', since: '2026-12-17T15:00:00+01:00', tags: ['a', 'b'], size: JSON.stringify({ cm: 7 }) },
    { note: null, since: null, tags: [] },
  ])
    console.log((await client.GET('/shop/find', { params: { query } })).data);

  const body = { id: '9007199254740993', picture: 'AQID', count: 1 };
  console.log((await client.POST('/shop/buy', { body })).data?.id);
  const { error } = await client.POST('/shop/buy', { body: { ...body, count: 2 } });
  if (error?.details?.kind === 'soldOut') console.log(error.code, error.details.left.toFixed(1));
  // @ts-expect-error: the service has no such error
  if (error?.details?.kind === 'other') console.log('unreachable');
  await gateway.close();`;

describe('a client that openapi-typescript has made from the document of rpcnet-gen', () => {
  it('compiles, calls the gateway, and sees typed errors', async () => {
    const cwd = generatorProject({
      'package.json': '{ "type": "module" }',
      'shop.rpc.ts': DEFINITION,
      'main.ts': PROGRAM,
    });
    mkdirSync(join(cwd, 'node_modules'));
    const packages = {
      rpcnet: REPOSITORY,
      'openapi-fetch': `${TOOLS}/openapi-fetch`,
      '@types': `${REPOSITORY}/node_modules/@types`,
    };
    for (const [name, folder] of Object.entries(packages)) symlinkSync(folder, join(cwd, 'node_modules', name));
    assert.equal(
      (await rpcnetGen(cwd, '--input', 'shop.rpc.ts', '--output', 'generated', '--openapi', 'openapi.json')).status,
      0,
    );
    shell(`${TOOLS}/.bin/openapi-typescript openapi.json --output api.ts`, cwd);
    shell(
      `${REPOSITORY}/node_modules/.bin/tsc --strict --skipLibCheck --module nodenext --target es2022 --types node --outDir dist main.ts`,
      cwd,
    );
    assert.deepEqual(shell('node dist/main.js', cwd).trim().split('\n'), [
      '["Ada","2026-12-17T14:00:00.000Z",["a","b"],{"cm":7}]',
      '[null,null,[],null]',
      '9007199254740994',
      'ABORTED 3.0',
    ]);
  });
});
