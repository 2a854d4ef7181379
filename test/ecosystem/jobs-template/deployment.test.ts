// The template `jobs` as its README deploys it: two gateways behind the manual's nginx block, a
// receiver of the webhook, an identity provider, and a Redis with a password.
import assert from 'node:assert/strict';
import { once } from 'node:events';
import { cpSync, existsSync, readFileSync, writeFileSync } from 'node:fs';
import { createServer } from 'node:http';
import { join } from 'node:path';
import { text } from 'node:stream/consumers';
import { after, before, describe, it, type TestContext } from 'node:test';
import { pathToFileURL } from 'node:url';
import { exportJWK, generateKeyPair, SignJWT } from 'jose';
import type { Browser, Page } from 'playwright-core';
import { createDevelopmentCertificates } from '../../../src/index.ts';
import { RunningProgram } from '../../e2e/readme-project.ts';
import { freePorts } from '../../support/free-ports.ts';
import { codeBlocks, readDocument } from '../../unit/docs/markdown.ts';
import { needs } from '../shell.ts';
import { download, launchBrowser, upload } from './browser.ts';
import { Programs } from './programs.ts';
import { eventually, JWT_SECRET, signToken, User } from './user.ts';

const README = readDocument('templates/jobs/README.md');
const WEBHOOK_SECRET = 'the secret of the webhook in these tests';
/** No output may have one of its halves. */
const PASSWORD = 'sesame/street';
const skip = needs('chromium').skip || needs('redis-server').skip || needs('nginx').skip;

describe('a deployment of the template jobs', { skip }, () => {
  const programs = new Programs();
  const { folder } = programs;
  const ports: Record<string, number> = {};
  const events: Record<string, unknown>[] = [];
  let browser: Browser;
  let nginx: RunningProgram;
  let settings: string;
  /** The README's code, as a function of the request's body. */
  let verifyWebhook: (body: string) => Promise<Record<string, unknown>>;
  const receiver = createServer(async (request, response) => {
    try {
      events.push(await verifyWebhook(await text(request)));
      response.end();
    } catch {
      response.writeHead(401).end();
    }
  });

  const originOf = (name: string): string => `http://127.0.0.1:${ports[name]}`;

  async function openPage(t: TestContext, url: string, cookie: { value: string; domain?: string }): Promise<Page> {
    const context = await browser.newContext({ ignoreHTTPSErrors: true });
    t.after(() => context.close());
    context.setDefaultTimeout(90_000);
    const { hostname, protocol } = new URL(url);
    const attributes = { path: '/', httpOnly: true, secure: protocol === 'https:', sameSite: 'Lax' } as const;
    await context.addCookies([{ name: 'compression_login', domain: hostname, ...attributes, ...cookie }]);
    const page = await context.newPage();
    await page.goto(url);
    return page;
  }

  /** Browsers resolve every name below `localhost` to loopback. */
  async function openBehindNginx(t: TestContext, sub: string): Promise<Page> {
    const cookie = { value: await signToken({ sub }), domain: '.shop.localhost' };
    return openPage(t, `https://jobs.shop.localhost:${ports.nginx}/`, cookie);
  }

  async function startNginx(): Promise<void> {
    const [block, upstream] = codeBlocks(readDocument('docs/how-to/proxy.md'), 'nginx');
    const server = block
      .replace('listen 443', `listen 127.0.0.1:${ports.nginx}`)
      .replace('http://127.0.0.1:8080;', 'http://gateways; proxy_connect_timeout 2s;');
    const gateways = upstream
      .replace('10.0.0.2:8080', `127.0.0.1:${ports.a}`)
      .replace('10.0.0.3:8080', `127.0.0.1:${ports.b}`);
    assert.doesNotMatch(gateways + server, /:8080|listen 443/);
    const paths = ['client_body', 'proxy', 'fastcgi', 'uwsgi', 'scgi'].map((name) => `${name}_temp_path ${name};`);
    const http = ['access_log off;', ...paths, gateways, server].join('\n');
    writeFileSync(join(folder, 'nginx.conf'), `daemon off; master_process off; pid pid; events {} http { ${http} }`);
    const { node } = await createDevelopmentCertificates();
    writeFileSync(join(folder, 'fullchain.pem'), node.cert);
    writeFileSync(join(folder, 'privkey.pem'), node.key);
    nginx = new RunningProgram(`exec nginx -p ${folder} -c nginx.conf -e stderr`, folder);
    await eventually(() => assert.ok(existsSync(join(folder, 'pid')), nginx.printed));
  }

  async function startReceiver(): Promise<void> {
    const [imports, ...lines] = codeBlocks(README, 'js')
      .find((code) => code.includes('jwtVerify'))
      .split('\n');
    const result = 'return { id, state, tenant, fileName, chargedBytes };';
    const path = join(folder, 'receiver.js');
    writeFileSync(path, [imports, 'export async function verify(body) {', ...lines, result, '}'].join('\n'));
    process.env.WEBHOOK_SECRET = WEBHOOK_SECRET;
    verifyWebhook = (await import(pathToFileURL(path).href)).verify;
    await once(receiver.listen(ports.webhook, '127.0.0.1'), 'listening');
  }

  before(async () => {
    programs.build();
    const names = ['a', 'b', 'c', 'seedA', 'seedB', 'seedC', 'redis', 'nginx', 'webhook', 'keys'];
    for (const [index, port] of (await freePorts(names.length)).entries()) ports[names[index]] = port;
    settings = [
      `REDIS_URL=redis://:${encodeURIComponent(PASSWORD)}@127.0.0.1:${ports.redis}`,
      `SEED=127.0.0.1:${ports.seedA},127.0.0.1:${ports.seedB}`,
      `JWT_SECRET='${JWT_SECRET}' COOKIE_DOMAIN=shop.localhost`,
      `WEBHOOK_URL=${originOf('webhook')} WEBHOOK_SECRET='${WEBHOOK_SECRET}'`,
    ].join(' ');
    const redis = `redis-server --bind 127.0.0.1 --port ${ports.redis} --appendonly yes --requirepass ${PASSWORD}`;
    programs.define('redis', redis);
    programs.define('a', `env ${settings} PORT=${ports.a} LISTEN=127.0.0.1:${ports.seedA} node dist/gateway.js a`);
    programs.define('b', `env ${settings} PORT=${ports.b} LISTEN=127.0.0.1:${ports.seedB} node dist/gateway.js b`);
    programs.define('worker', `env ${settings} LISTEN=127.0.0.1:0 node dist/worker.js worker-1`);
    await Promise.all([programs.start('redis'), startReceiver(), startNginx()]);
    await programs.start('a');
    await Promise.all([programs.start('b'), programs.start('worker')]);
    browser = await launchBrowser();
  });

  after(async () => {
    await browser?.close();
    nginx?.kill();
    receiver.close();
    await programs.close();
  });

  it('uploads, downloads and logs out behind nginx, with HTTPS and HTTP/2', async (t) => {
    const page = await openBehindNginx(t, 'ada');
    const content = 'x'.repeat(5_000_000);
    assert.equal(await download(await upload(page, 'a.txt', content)), content);
    const protocols = await page.evaluate<string[]>(
      'performance.getEntriesByType("resource").map((entry) => entry.nextHopProtocol)',
    );
    assert.deepEqual([...new Set(protocols)], ['h2']);
    await page.getByRole('button', { name: 'Log out' }).click();
    await page.getByText('You are not logged in.').waitFor();
    assert.deepEqual(await page.context().cookies(), []);
  });

  it('does not claim to have logged out if the cookie has another domain than COOKIE_DOMAIN', async (t) => {
    const page = await openPage(t, originOf('a'), { value: await signToken({ sub: 'ben' }) });
    await page.getByRole('button', { name: 'Log out' }).click();
    await page.getByText('You are still logged in.').waitFor();
  });

  it("signs the webhook so that the README's code accepts it, and no other token", async () => {
    const { id } = await new User(originOf('a'), 'cleo').submit('notes.txt', Buffer.from('hello'));
    const expected = { id, state: 'succeeded', tenant: 'cleo', fileName: 'notes.txt', chargedBytes: 5 };
    const findEvent = () => events.find((event) => event.id === id);
    await eventually(() => assert.deepEqual(findEvent(), expected));
    const forgeries = [
      await signToken({ ...expected, aud: 'webhook' }),
      await signToken({ ...expected, aud: 'webhook', exp: 1 }, 'HS256', WEBHOOK_SECRET),
      await signToken(expected, 'HS256', WEBHOOK_SECRET),
    ];
    for (const body of forgeries)
      assert.equal((await fetch(originOf('webhook'), { method: 'POST', body })).status, 401);
  });

  it('makes one job and one bill of a submission that reaches both gateways', async () => {
    const users = ['a', 'b'].map((name) => new User(originOf(name), 'dan'));
    const [first, second] = await Promise.all(users.map((user) => user.submit('twice.txt', Buffer.from('hello'))));
    assert.equal(first.id, second.id);
    for (const user of users) {
      await user.waitForEnd(first.id);
      const result = await user.send(`download?id=${first.id}`);
      assert.equal(result.status, 200);
      assert.equal(Number(result.headers.get('content-length')), (await result.arrayBuffer()).byteLength);
      assert.equal(await user.usedBytes(), 5);
    }
  });

  it("finishes a page's job at the second gateway when the first one is killed", async (t) => {
    // The job starts while one gateway runs, so that the kill hits its runner.
    await Promise.all([programs.kill('b'), programs.kill('worker')]);
    await programs.start('worker', 'SLOW_MS=600000');
    const page = await openBehindNginx(t, 'eve');
    const row = await upload(page, 'a.txt');
    await row.getByText('Running on').waitFor();
    await programs.start('b');
    await Promise.all([programs.kill('a'), programs.kill('worker')]);
    await programs.start('worker');
    assert.equal(await download(row), 'a.txt'.repeat(100));
    await page.getByText('eve has used 500 bytes').waitFor();
  });

  it("keeps a page trying while the README's identity provider is down, and refuses a forged token", async (t) => {
    const issuer = `${originOf('keys')}/`;
    const constants = codeBlocks(README, 'ts')[0].replaceAll('https://login.example.com/', issuer);
    const login = readFileSync(join(folder, 'src/login.ts'), 'utf8')
      .replace(/import \{ readSecret .*/, "import { createRemoteJWKSet } from 'jose';")
      .replace(/const key = .*\nconst rules.*/, constants);
    writeFileSync(join(folder, 'src/login.ts'), login);
    cpSync(join(folder, 'dist'), join(folder, 'dist-keys'), { recursive: true });
    programs.run('tsc --outDir dist-keys');
    const addresses = `PORT=${ports.c} LISTEN=127.0.0.1:${ports.seedC} SEED=127.0.0.1:${ports.seedC}`;
    programs.define('c', `env ${settings} ${addresses} REDIS_PREFIX=keys node dist-keys/gateway.js c`);
    await programs.start('c');
    const [own, foreign] = await Promise.all([generateKeyPair('RS256'), generateKeyPair('RS256')]);
    const claims = new SignJWT({ sub: 'fay', iss: issuer, aud: 'compression' }).setExpirationTime('1h');
    claims.setProtectedHeader({ alg: 'RS256' });
    const token = await claims.sign(own.privateKey);
    const statusFor = async (value: string): Promise<number> =>
      (await fetch(`${originOf('c')}/api/account`, { headers: { cookie: `compression_login=${value}` } })).status;

    assert.equal(await statusFor(token), 503);
    let reply = { status: 502, body: '' };
    const provider = createServer((_, response) => response.writeHead(reply.status).end(reply.body));
    await once(provider.listen(ports.keys, '127.0.0.1'), 'listening');
    t.after(() => provider.close());
    assert.equal(await statusFor(token), 503);
    reply = { status: 200, body: '{}' };
    assert.equal(await statusFor(token), 503);
    const page = await openPage(t, originOf('c'), { value: token });
    await page.getByText('This page keeps trying.').waitFor();
    reply = { status: 200, body: JSON.stringify({ keys: [await exportJWK(own.publicKey)] }) };
    await page.getByText('fay has used').waitFor();
    assert.equal(await statusFor(await claims.sign(foreign.privateKey)), 401);
  });

  it('says to encode the password, and never prints it, for a malformed REDIS_URL', async () => {
    const host = `127.0.0.1:${ports.redis}`;
    const urls = [
      ...['/', '?', '#', '%'].map((character) => `redis://:sesame${character}street@${host}`),
      // Each of these parses, with the beginning of the password as the port or the host.
      ...['/', '?', '#'].map((character) => `redis://localhost:1${character}street@${host}`),
      `redis://:sesame@localhost/street@${host}`,
      `redis://:sesame@${host}/street`,
      `redis:sesame@${host}`,
      `:sesame@${host}`,
      `http://:sesame@${host}`,
      'redis://:sesame',
    ];
    for (const url of urls) {
      // Gateways and workers load this file before they use the URL.
      const program = new RunningProgram(`REDIS_URL='${url}' node dist/config.js`, folder);
      assert.equal(await program.ended, 1, url);
      assert.match(program.printed, /Encode the password/);
      assert.doesNotMatch(program.printed, /sesame|street/);
    }
    for (const name of ['gateway', 'worker']) {
      const program = new RunningProgram(`env ${settings} REDIS_URL='${urls[0]}' node dist/${name}.js`, folder);
      assert.equal(await program.ended, 1);
      assert.doesNotMatch(program.printed, /sesame|street/);
    }
  });

  it('never prints a password that Redis refuses', async () => {
    await programs.kill('c');
    const url = `redis://:sesame-street@127.0.0.1:${ports.redis}`;
    const addresses = `PORT=${ports.c} LISTEN=127.0.0.1:${ports.seedC} SEED=127.0.0.1:${ports.seedC}`;
    programs.define('c', `env ${settings} ${addresses} REDIS_URL=${url} node dist/gateway.js c`);
    await programs.start('c');
    const user = new User(originOf('c'), 'gil');
    for (const response of await Promise.all([user.send('account'), user.send('list')])) {
      assert.ok(!response.ok);
      assert.doesNotMatch(await response.text(), /sesame/);
    }
    await eventually(() => assert.match(programs.get('c').printed, /WRONGPASS/));
    assert.doesNotMatch(programs.get('c').printed, /sesame/);
  });
});
