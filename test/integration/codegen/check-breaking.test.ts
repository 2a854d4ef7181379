import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { readFileSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { describe, test } from 'node:test';
import { generatorProject, rpcnetGen, writeIn } from '../../support/generator-project.ts';

const shop = (methods = 'order(item: Item): Promise<Item>; find(id: string): Promise<Item>'): string =>
  `import type { Service } from 'rpcnet';\nimport type { Item } from './item.ts';\nexport interface ShopService extends Service { ${methods} }\n`;
const item = (fields: string): string => `export interface Item { ${fields} }\n`;

function git(folder: string, ...args: string[]): void {
  const identity = ['-c', 'user.email=a@example.org', '-c', 'user.name=a', '-c', 'commit.gpgsign=false'];
  execFileSync('git', [...identity, ...args], { cwd: folder, stdio: 'ignore' });
}

function projectWith(fields: string): string {
  return generatorProject({ 'defs/shop.rpc.ts': shop(), 'defs/item.ts': item(fields) });
}

describe('--check-breaking', () => {
  test('finds what changed since the lock files, writes nothing, and fails for a breaking change', async () => {
    const folder = projectWith('id: string; price: string; note?: string');
    await rpcnetGen(folder, '-i', 'defs', '-o', 'out');
    const lock = readFileSync(join(folder, 'defs/shop.rpc.lock.json'), 'utf8');
    writeIn(folder, 'defs/item.ts', item('id: string; price: number'));
    const run = await rpcnetGen(folder, '-i', 'defs', '-o', 'out', '--check-breaking');
    assert.equal(run.status, 1);
    assert.equal(
      run.stderr,
      'breaking: ShopService.order, find: Item.price changed from string to number\n' +
        "if that is intended, add: --accept 'ShopService:Item.price'\n1 breaking change\n",
    );
    assert.equal(run.stdout, 'compatible: ShopService.order, find: Item.note was removed; its place stays reserved\n');
    assert.equal(readFileSync(join(folder, 'defs/shop.rpc.lock.json'), 'utf8'), lock);
  });

  test('fails for a removed and a new optional field, until the flag that it prints is passed', async () => {
    const folder = projectWith('id: string; note?: string');
    await rpcnetGen(folder, '-i', 'defs', '-o', 'out');
    writeIn(folder, 'defs/item.ts', item('id: string; extra?: boolean'));
    const check = ['-i', 'defs', '--check-breaking'];
    const run = await rpcnetGen(folder, ...check);
    assert.equal(run.status, 1);
    assert.match(run.stderr, /Item\.note may be renamed or moved to extra.*\n.*--accept 'ShopService:Item\.note'/u);
    assert.equal(run.stdout, 'compatible: ShopService.order, find: Item.extra is a new optional field\n');
    assert.equal((await rpcnetGen(folder, ...check, '--accept', 'ShopService:Item.note')).status, 0);
  });

  test('succeeds when nothing or only compatible things changed', async () => {
    const folder = projectWith('id: string');
    await rpcnetGen(folder, '-i', 'defs', '-o', 'out');
    assert.deepEqual(await rpcnetGen(folder, '-i', 'defs', '--check-breaking'), {
      status: 0,
      stdout: 'no changes\n',
      stderr: '',
    });
    writeIn(folder, 'defs/item.ts', item('id: string; note?: string'));
    const run = await rpcnetGen(folder, '-i', 'defs', '--check-breaking');
    assert.equal(run.status, 0);
    assert.match(run.stdout, /^compatible: .*Item\.note is a new optional field\nno breaking changes\n$/u);
  });

  test('compares with the lock file of a revision, though a later run has written it anew', async () => {
    const folder = projectWith('id: string; price: string');
    await rpcnetGen(folder, '-i', 'defs', '-o', 'out');
    git(folder, 'init', '-b', 'main');
    git(folder, 'add', '.');
    git(folder, 'commit', '-m', 'one');
    writeIn(folder, 'defs/item.ts', item('price: number; id: string'));
    await rpcnetGen(folder, '-i', 'defs', '-o', 'out');
    assert.equal((await rpcnetGen(folder, '-i', 'defs', '--check-breaking')).status, 0);
    const run = await rpcnetGen(folder, '-i', 'defs', '--check-breaking', 'main', '--json');
    assert.equal(run.status, 1);
    const { ok, changes } = JSON.parse(run.stdout) as {
      ok: boolean;
      changes: { place: string; text: string; methods: string[] }[];
    };
    assert.equal(ok, false);
    assert.deepEqual(
      changes.map(({ place, text, methods }) => ({ place, text, methods })),
      [{ place: 'Item.price', text: 'changed from string to number', methods: ['order', 'find'] }],
    );
  });

  test('compares with the definition of a revision, with what it imported then, where there was no lock file', async () => {
    const folder = projectWith('id: string; price: string');
    git(folder, 'init', '-b', 'main');
    git(folder, 'add', '.');
    git(folder, 'commit', '-m', 'one');
    writeIn(folder, 'defs/item.ts', item('id: number; price: string'));
    const run = await rpcnetGen(join(folder, 'defs'), '-i', '.', '--check-breaking', 'HEAD');
    assert.equal(run.status, 1);
    assert.match(run.stderr, /Item\.id changed from string to number/u);
  });

  test('takes a definition that the revision does not have as new', async () => {
    const folder = projectWith('id: string');
    git(folder, 'init', '-b', 'main');
    git(folder, 'commit', '--allow-empty', '-m', 'empty');
    const run = await rpcnetGen(folder, '-i', 'defs', '--check-breaking', 'main');
    assert.deepEqual(run, {
      status: 0,
      stdout: 'compatible: ShopService is a new service\nno breaking changes\n',
      stderr: '',
    });
  });

  test('says so when a removed service or method breaks callers', async () => {
    const folder = projectWith('id: string');
    await rpcnetGen(folder, '-i', 'defs', '-o', 'out');
    writeIn(folder, 'defs/shop.rpc.ts', shop('find(id: string): Promise<Item>'));
    assert.match(
      (await rpcnetGen(folder, '-i', 'defs', '--check-breaking')).stderr,
      /^breaking: ShopService\.order was removed\n/u,
    );
  });

  const FAILURES: readonly (readonly [string, (folder: string) => void, readonly string[], RegExp])[] = [
    ['outside of a repository', () => undefined, ['main'], /is not in a git repository: compare with the lock file/u],
    ['for an unknown revision', (folder) => git(folder, 'init'), ['nowhere'], /unknown git revision 'nowhere'/u],
    [
      'without a lock file',
      (folder) => rmSync(join(folder, 'defs/shop.rpc.lock.json')),
      [],
      /lock file 'defs\/shop\.rpc\.lock\.json' does not exist/u,
    ],
  ];
  for (const [where, prepare, revision, message] of FAILURES) {
    test(`fails with exit code 2 ${where}`, async () => {
      const folder = projectWith('id: string');
      await rpcnetGen(folder, '-i', 'defs', '-o', 'out');
      prepare(folder);
      const run = await rpcnetGen(folder, '-i', 'defs', '--check-breaking', ...revision);
      assert.equal(run.status, 2);
      assert.match(run.stderr, message);
    });
  }

  test('takes a revision that looks like an option for none', async () => {
    const folder = projectWith('id: string');
    git(folder, 'init');
    const run = await rpcnetGen(folder, '-i', 'defs', '--check-breaking=--output=stolen');
    assert.equal(run.status, 2);
    assert.match(run.stderr, /unknown git revision '--output=stolen'/u);
  });
});

describe('--accept', () => {
  async function changed(before, after, methods) {
    const folder = projectWith(before);
    await rpcnetGen(folder, '-i', 'defs', '-o', 'out');
    writeIn(folder, 'defs/item.ts', item(after));
    writeIn(folder, 'defs/shop.rpc.ts', shop(methods));
    return (...flags) => rpcnetGen(folder, '-i', 'defs', '--check-breaking', ...flags);
  }

  test('lets the removal of a method pass', async () => {
    const check = await changed('id: string', 'id: string', 'find(id: string): Promise<Item>');
    assert.deepEqual(await check('--accept', 'ShopService.order'), {
      status: 0,
      stdout: 'accepted: ShopService.order was removed\nall breaking changes are accepted\n',
      stderr: '',
    });
  });

  test('accepts only the named change, and prints the others as a shell reads them', async () => {
    const check = await changed(`state: 'a' | 'b' | 'c' | "it's"`, "state: 'a' | 'b'");
    const run = await check('--accept', 'ShopService:Item.state:c');
    assert.equal(run.status, 1);
    assert.ok(run.stderr.endsWith("--accept 'ShopService:Item.state:it'\\''s'\n1 breaking change\n"), run.stderr);
    assert.equal(
      (await check('--accept', 'ShopService:Item.state:c', '--accept', "ShopService:Item.state:it's")).status,
      0,
    );
  });

  test('warns of a name that matches no breaking change, and does not fail for it', async () => {
    const check = await changed('id: string', 'id: string; note?: string');
    const run = await check('--accept', 'ShopService:Item.note');
    assert.equal(run.status, 0);
    assert.equal(
      run.stderr,
      "warning: --accept 'ShopService:Item.note' matches no breaking change: correct or remove it\n",
    );
  });

  test('is refused without --check-breaking', async () => {
    const run = await rpcnetGen(projectWith('id: string'), '-i', 'defs', '--accept', 'ShopService.order');
    assert.equal(run.status, 2);
    assert.match(run.stderr, /--accept has no effect without --check-breaking/u);
  });
});

describe('--check-breaking after files have changed', () => {
  const MAIL =
    "import type { Service } from 'rpcnet';\nexport interface MailService extends Service { send(): Promise<void> }\n";
  const generate = (folder: string, ...flags: string[]) => rpcnetGen(folder, '-i', 'defs', '-o', 'out', ...flags);
  const check = async (folder: string, ...flags: string[]) =>
    (await rpcnetGen(folder, '--check-breaking', ...flags)).stderr;
  const commit = (folder: string) => {
    for (const command of ['init -b main', 'add defs', 'commit -m one']) git(folder, ...command.split(' '));
  };
  async function deployed() {
    const folder = projectWith('id: string; price: string');
    writeIn(folder, 'defs/mail.rpc.ts', MAIL);
    await generate(folder);
    writeIn(folder, 'defs/item.ts', item('price: string; id: string'));
    commit(folder);
    return folder;
  }

  test('follows a definition that was renamed without its lock file, of which a plain run warns', async () => {
    const folder = await deployed();
    git(folder, 'mv', 'defs/shop.rpc.ts', 'defs/orders.rpc.ts');
    assert.equal(await check(folder, '-i', 'defs'), '');
    assert.match(
      (await generate(folder)).stderr,
      /defs\/shop\.rpc\.lock\.json: warning: this lock file has no definition/u,
    );
    rmSync(join(folder, 'defs/shop.rpc.lock.json'));
    assert.equal(await check(folder, 'main', '-i', 'defs'), '');
    rmSync(join(folder, 'defs/orders.rpc.lock.json'));
    for (const input of ['defs', 'defs/orders.rpc.ts'])
      assert.match(await check(folder, 'main', '-i', input), /Item\.id moved/u);
  });

  test('follows services that swap their files', async () => {
    const folder = await deployed();
    writeIn(folder, 'defs/mail.rpc.ts', shop());
    writeIn(folder, 'defs/shop.rpc.ts', MAIL);
    await generate(folder);
    assert.deepEqual(await generate(folder, '--check-breaking', 'main'), {
      status: 0,
      stdout: 'no changes\n',
      stderr: '',
    });
  });

  test('reports a deleted definition if the inputs would include it', async () => {
    const folder = await deployed();
    git(folder, 'rm', 'defs/shop.rpc.ts');
    for (const revision of [[], ['main']]) {
      assert.match(await check(join(folder, 'defs'), ...revision, '-i', '.'), /^breaking: ShopService was removed/u);
      assert.equal(await check(folder, ...revision, '-i', 'defs/mail.rpc.ts'), '');
    }
  });

  test("reports a package's renumbered enum", async () => {
    const folder = projectWith("status: import('states').Status");
    writeIn(folder, 'node_modules/states/index.d.ts', 'export declare enum Status { Open = 0, Paid = 1 }');
    await generate(folder);
    commit(folder);
    writeIn(folder, 'node_modules/states/index.d.ts', 'export declare enum Status { Paid = 0, Open = 1 }');
    assert.match((await generate(folder)).stderr, /^defs\/shop\.rpc\.ts:.*warning: Status\.Open changed from 0 to 1/u);
    assert.match(await check(folder, 'main', '-i', 'defs'), /Status\.Paid changed from 1 to 0/u);
  });

  test('reads the definitions of a revision in UTF-16', async () => {
    const folder = projectWith('');
    writeFileSync(join(folder, 'defs/item.ts'), `\uFEFF${item('größe: string')}`, 'utf16le');
    commit(folder);
    writeIn(folder, 'defs/item.ts', item('größe: number'));
    assert.match(await check(folder, 'main', '-i', 'defs'), /Item\.größe changed from string to number/u);
  });

  test('reports a renumbered enum that a stored lock file lacks, which --check accepts in any format', async () => {
    const folder = projectWith('');
    const define = (names: string) => writeIn(folder, 'defs/item.ts', `export enum Item { ${names} }`);
    define('Open, Paid');
    await generate(folder);
    const lock = JSON.parse(readFileSync(join(folder, 'defs/shop.rpc.lock.json'), 'utf8'));
    delete lock.services.ShopService.enums;
    writeIn(folder, 'defs/shop.rpc.lock.json', JSON.stringify(lock));
    assert.equal((await generate(folder, '--check')).status, 0);
    commit(folder);
    define('Paid, Open');
    assert.match(await check(folder, 'main', '-i', 'defs'), /Item\.Paid changed from 1 to 0/u);
  });
});

describe('the lock file', () => {
  test('is written beside the definition, and only when it changes', async () => {
    const folder = projectWith('id: string');
    assert.match((await rpcnetGen(folder, '-i', 'defs', '-o', 'out')).stdout, /^defs\/shop\.rpc\.lock\.json$/mu);
    assert.equal((await rpcnetGen(folder, '-i', 'defs', '-o', 'out')).stdout, '6 generated files up to date\n');
  });

  test('is read in UTF-16, and refused in Windows-1252', async () => {
    const folder = projectWith('größe: string');
    const generate = () => rpcnetGen(folder, '-i', 'defs', '-o', 'out');
    await generate();
    const path = join(folder, 'defs/shop.rpc.lock.json');
    const lock = readFileSync(path, 'utf8');
    writeFileSync(path, `\uFEFF${lock}`, 'utf16le');
    assert.equal((await generate()).stdout, '6 generated files up to date\n');
    writeFileSync(path, lock, 'latin1');
    assert.match((await generate()).stderr, /shop\.rpc\.lock\.json is not UTF-8/u);
    assert.equal(readFileSync(path, 'latin1'), lock);
  });

  test('is part of what --check finds not to be current', async () => {
    const folder = projectWith('id: string');
    await rpcnetGen(folder, '-i', 'defs', '-o', 'out');
    rmSync(join(folder, 'defs/shop.rpc.lock.json'));
    const run = await rpcnetGen(folder, '-i', 'defs', '-o', 'out', '--check');
    assert.equal(run.status, 1);
    assert.match(run.stderr, /missing: defs\/shop\.rpc\.lock\.json/u);
  });

  test('that cannot be read is an error of the definitions, and nothing is written', async () => {
    const folder = projectWith('id: string');
    writeIn(folder, 'defs/shop.rpc.lock.json', '<<<<<<< HEAD\n{}\n=======\n>>>>>>> other\n');
    const run = await rpcnetGen(folder, '-i', 'defs', '-o', 'out');
    assert.equal(run.status, 1);
    assert.match(
      run.stderr,
      /defs\/shop\.rpc\.lock\.json: error: cannot read the lock file: it has merge conflict markers/u,
    );
  });
});
