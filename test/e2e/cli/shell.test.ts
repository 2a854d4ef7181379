import assert from 'node:assert/strict';
import { execFile, spawn } from 'node:child_process';
import { once } from 'node:events';
import { mkdir, mkdtemp, rm, writeFile } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { after, before, describe, it } from 'node:test';
import { fileURLToPath } from 'node:url';
import { createDevelopmentCertificates, defineService, rawMethod, Server, stream } from 'rpcnet';
import { metricsText } from 'rpcnet/admin';
import { z } from 'zod';
import { greetingError, greetingService } from '../../../examples/greeting/generated/greeting/index.ts';

const COMMAND = fileURLToPath(new URL('../../../dist/cli/rpcnet.js', import.meta.url));

describe('rpcnet, beside a cluster of two nodes and the certificates in its folder', () => {
  let folder: string;
  let servers: readonly Server[];
  let address: string;

  before(async () => {
    folder = await mkdtemp(join(tmpdir(), 'rpcnet-shell-'));
    const { ca, node } = await createDevelopmentCertificates();
    await mkdir(join(folder, 'certs'));
    for (const [name, pem] of Object.entries({ ca_cert: ca.cert, test_cert: node.cert, test_key: node.key }))
      await writeFile(join(folder, 'certs', `${name}.pem`), pem);
    servers = [0, 1].map(() => new Server({ ...node, ca: ca.cert, transport: 'tls', metrics: true }));
    const greet = (name: string): string => {
      if (name === '') throw greetingError({ kind: 'emptyName' });
      return `Hello, ${name}!`;
    };
    for (const server of servers) server.register(greetingService({ greet }));
    const [first, second] = servers as [Server, Server];
    address = await first.listen('127.0.0.1:0');
    await first.enableCluster({ nodeId: 'gateway', profile: 'local' });
    await second.listen('127.0.0.1:0');
    await second.enableCluster({ nodeId: 'worker', profile: 'local', seeds: [address], tags: { role: 'worker' } });
  });

  after(async () => {
    await Promise.all(servers.map((server) => server.close()));
    await rm(folder, { recursive: true });
  });

  const run = (...args: readonly string[]): ReturnType<typeof pipe> => pipe(undefined, ...args);
  const pipe = (
    input: Buffer | undefined,
    ...args: readonly string[]
  ): Promise<readonly [code: number, stdout: string, stderr: string]> =>
    new Promise((resolve) => {
      const env = { ...process.env, RPCNET_ADDR: address };
      const child = execFile(
        process.execPath,
        [COMMAND, ...args],
        { cwd: folder, env, timeout: 30_000 },
        (error, stdout, stderr) =>
          resolve([error === null ? 0 : typeof error.code === 'number' ? error.code : -1, stdout, stderr]),
      );
      child.stdin?.end(input);
    });

  // Starting a process takes longest, so they run at the same time.
  it('calls methods, shows the nodes and checks them', async () => {
    const [methods, greeting, failure, nodes, check] = await Promise.all([
      run('methods'),
      run('call', 'GreetingService.greet', 'name=Ada', '--to', 'role=worker'),
      run('call', address, 'GreetingService.greet', 'name='),
      run('cluster', 'nodes', '--expect', '2'),
      run('cluster', 'check'),
    ]);
    assert.deepEqual(methods, [0, 'GreetingService.greet({ name: string }): string\n', '']);
    assert.deepEqual(greeting, [0, '"Hello, Ada!"\n', '']);
    assert.deepEqual(failure, [1, '', 'ABORTED: GreetingService failed\n{"kind":"emptyName"}\n']);
    assert.deepEqual([nodes[0], nodes[2]], [0, '']);
    assert.match(nodes[1], /^NODE +STATE .*\ngateway +alive .*\nworker +alive .* role=worker\n\n2 alive, 0 suspect/u);
    const agreement = '2 of 2 nodes answered; all agree on the members, the gossip key and the time\n';
    assert.deepEqual(check, [0, `${agreement}2 nodes share a service; their definitions are compatible\n`, '']);
  });

  it('counts as many calls of a benchmark as the server, and fails beyond a limit', async () => {
    const [code, stdout, stderr] = await run(
      'bench',
      'GreetingService.greet',
      'name=Bob',
      '--seconds',
      '0.2',
      '--fail-if',
      'rate>1',
      '--json',
    );
    const { calls, outcomes } = JSON.parse(stdout) as { readonly calls: number; readonly outcomes: unknown };
    assert.deepEqual(outcomes, [{ code: 'OK', calls }]);
    // Whether a hint about the processor comes first depends on the machine.
    assert.match(stderr, /^rate>1: it was \d+$/mu);
    assert.equal(code, 1);
    const [, served] =
      /duration_seconds_count\{.*GreetingService.greet.*"OK"\} (\d+)/u.exec(metricsText(servers[0])) ?? [];
    assert.equal(Number(served), calls);
  });

  it('shows the cluster in a browser', async () => {
    const child = spawn(process.execPath, [COMMAND, 'ui', address, '--port', '0'], {
      cwd: folder,
      stdio: ['ignore', 'pipe', 'inherit'],
    });
    try {
      const [line] = (await once(child.stdout, 'data')) as [Buffer];
      const [, url = ''] =
        /^(http:\/\/127\.0\.0\.1:\d+\/) shows the cluster until you press Ctrl\+C\n$/.exec(String(line)) ?? [];
      const stream = await fetch(`${url}api/stream`);
      const { value } = (await stream.body?.getReader().read()) ?? {};
      assert.match(Buffer.from(value ?? []).toString(), /^data: \{.*"seenBy":"gateway".*"nodeId":"worker"/);
    } finally {
      child.kill();
      await once(child, 'close');
    }
  });

  it('sends raw lines as they are, and ends at an early answer while its input is open', async () => {
    const handle = async (lines: AsyncIterable<Uint8Array>): Promise<Uint8Array> =>
      (await lines[Symbol.asyncIterator]().next()).value;
    servers[0]?.registerMethod({ kind: 'clientStreaming', method: rawMethod('Raw.first', 'clientStreaming'), handle });
    const child = spawn(process.execPath, [COMMAND, 'call', address, 'Raw.first'], { cwd: folder, timeout: 30_000 });
    child.stdin.write(Buffer.from('fffe0a', 'hex'));
    const [printed, [code]] = await Promise.all([child.stdout.toArray(), once(child, 'exit')]);
    assert.deepEqual([code, Buffer.concat(printed).toString('hex')], [0, 'fffe']);
  });

  it('reads files as Windows saves them, or says why it cannot', async () => {
    const input = z.object({ text: z.string(), cents: z.bigint() });
    const notes = defineService('Notes', { add: { input: stream(input), output: z.string() } });
    const add = async (items: AsyncIterable<z.output<typeof input>>): Promise<string> => {
      let all = '';
      for await (const { text, cents } of items) all += `${text} ${cents + 1n};`;
      return all;
    };
    servers[0]?.register(notes.implement({ add }));
    const utf16 = (text: string): Buffer => Buffer.from(`\uFEFF${text}`, 'utf16le');
    const lines = '{"text":"a","cents":"1"}\r\n{"text":"Größe","cents":2}\r\n';
    await writeFile(join(folder, 'name.txt'), utf16('Jörg'));
    const [file, json, wide, legacy] = await Promise.all([
      run('call', 'GreetingService.greet', '--file', 'name=name.txt'),
      pipe(Buffer.from('\uFEFF{"name":"Jörg"}'), 'call', 'GreetingService.greet', '-'),
      pipe(utf16(lines), 'call', 'Notes.add'),
      pipe(Buffer.from(lines, 'latin1'), 'call', 'Notes.add'),
    ]);
    for (const outcome of [file, json]) assert.deepEqual(outcome, [0, '"Hello, Jörg!"\n', '']);
    assert.deepEqual(wide, [0, '"a 2;Größe 3;"\n', '']);
    assert.notEqual(legacy[0], 0);
    assert.match(legacy[2], /standard input is not UTF-8/u);
  });

  it('tells every node to forget the missing nodes, and takes no node id', async () => {
    const [all, one] = await Promise.all([run('cluster', 'forget'), run('cluster', 'forget', 'worker')]);
    assert.deepEqual(all, [0, 'Forgot no node: 2 of 2 nodes confirmed\n', '']);
    assert.match(one[2], /expected nothing after the address, got worker/);
  });

  it('changes the tags of another node', async () => {
    assert.deepEqual(await run('cluster', 'tag', 'worker', 'role=', 'zone=a', '--json'), [0, '{"zone":"a"}\n', '']);
  });
});
