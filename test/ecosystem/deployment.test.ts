import assert from 'node:assert/strict';
import { readdirSync, readFileSync } from 'node:fs';
import { after, before, describe, it } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';
import { generatorProject } from '../support/generator-project.ts';
import { whyNoNamespaces } from '../support/namespace-network.ts';
import { codeBlocks, REPOSITORY, readDocument } from '../unit/docs/markdown.ts';
import { issueSecrets, specsOf } from './cert-manager.ts';
import { buildImage } from './docker-image.ts';
import { type Pod, type PodSpec, Pods } from './pods.ts';
import { loadTool, shell } from './shell.ts';

const RPCNET = `node ${REPOSITORY}/dist/cli/rpcnet.js`;
const ANSWER = 'You said: hello. A model would think. This one counts: 1 2 3';
const recipe = readDocument('templates/shared/deploy/kubernetes.yaml');
const deployments = specsOf<{ readonly replicas: number; readonly template: { readonly spec: PodSpec } }>(
  recipe,
  'Deployment',
);
const services = specsOf<{ readonly clusterIP?: string; readonly ports: readonly [{ readonly targetPort: number }] }>(
  recipe,
  'Service',
);
const project = generatorProject({});
let secrets: string;
let pods: Pods;

describe('the probes of a worker in kubernetes.yaml', () => {
  const [{ readinessProbe, livenessProbe }] = deployments.get('worker').template.spec.containers;

  it('wait equally long for a busy worker, so that no abandoned readiness probe delays the liveness probe', () => {
    assert.deepEqual([readinessProbe.timeoutSeconds, livenessProbe.timeoutSeconds], [30, 30]);
  });

  it('restart a worker that is blocked for a minute', () => {
    const { periodSeconds, timeoutSeconds, failureThreshold } = livenessProbe;
    assert.equal(Math.max(periodSeconds, timeoutSeconds) * failureThreshold, 60);
  });
});

describe('the image of a new project', { skip: process.env.CI === undefined && (whyNoNamespaces() ?? false) }, () => {
  before(() => {
    // The mode that a strict umask gives.
    shell(`${RPCNET} init . --template stream --no-install && chmod 600 package.json`, project);
    shell('npm install --package-lock-only --no-audit --prefer-offline', project);
    const ofCallers = codeBlocks(readDocument('docs/how-to/role-certificates.md'), 'yaml');
    secrets = issueSecrets(
      [recipe, ...ofCallers, namedCertificate('worker-1'), namedCertificate('door')].join('\n---\n'),
    );
    const [headless = ''] = [...services].find(([, { clusterIP }]) => clusterIP === 'None') ?? [];
    pods = new Pods(buildImage(project), secrets, headless);
  });

  after(() => pods?.close());

  describe('with the settings and certificates of kubernetes.yaml', () => {
    /** The pods that are ready and not terminating. */
    const serving = new Set<Pod>();
    const ofRole = (role: string): Pod[] => [...serving].filter(({ name }) => name.startsWith(role));
    const add = async (name: string, spec: PodSpec): Promise<void> => {
      const pod = pods.startMember(name, spec);
      await pods.ready(pod);
      serving.add(pod);
    };
    /** An old pod terminates as soon as its replacement is ready, and the next replacement does not wait for its exit. */
    const roll = async (role: string): Promise<void> => {
      const stopped: Promise<void>[] = [];
      for (const old of ofRole(role)) {
        await add(old.name.replace('old', 'new'), old.spec);
        serving.delete(old);
        stopped.push(pods.stop(old));
      }
      await Promise.all(stopped);
    };

    before(() =>
      Promise.all(
        [...deployments].flatMap(([role, { replicas, template }]) =>
          Array.from({ length: replicas }, (_, index) => add(`${role}-old-${index}`, template.spec)),
        ),
      ),
    );

    after(() => Promise.all([...serving].map((pod) => pods.stop(pod))));

    it('loses no call while every pod is replaced, and each worker finishes its answers', async (t) => {
      const answers: Answer[] = [];
      let sent = 0;
      let isOver = false;
      const callers = Array.from({ length: 40 }, async (_, index) => {
        await sleep(150 * index);
        while (!isOver) {
          const gateways = ofRole('gateway');
          answers.push(await ask(gateways[sent++ % gateways.length]));
        }
      });
      try {
        while (answers.length === 0) await sleep(100);
        await Promise.all([...deployments.keys()].map(roll));
      } finally {
        isOver = true;
        await Promise.all(callers);
      }
      t.diagnostic(`${answers.length} streams`);
      assert.deepEqual(
        answers.filter(({ text, workers }) => text !== ANSWER || workers.length !== 1),
        [],
      );
      assert.deepEqual(new Set(answers.map(({ workers }) => workers[0]?.split('-')[1])), new Set(['old', 'new']));
    });

    for (const [secret, nodeId] of [
      ['worker-certs', 'gateway-x'],
      ['gateway-certs', 'worker-x'],
    ] as const)
      it(`refuses ${secret} as the node ${nodeId}`, async () => {
        const { program } = pods.start('other', specOf('worker', { secret, args: ['dist/worker.js', nodeId] }));
        await assert.rejects(
          program.waitFor('is ready'),
          new RegExp(`ended.*authorize refused it as "${nodeId}"`, 's'),
        );
      });

    for (const secret of ['worker-certs', 'gateway-certs', 'web-certs'])
      it(`refuses ${secret} as the operator`, async () => {
        await assert.rejects(operate(secret, 'rotate-key cluster:4001'), /authorize refused it as "\*"/);
      });

    it('refuses web-certs as a node', async () => {
      await assert.rejects(
        operate('web-certs', 'nodes cluster:4001 --as worker-x'),
        /authorize refused it as "worker-x"/,
      );
    });

    it('serves a caller of createPool', async () => {
      const caller = `
        import { createPool } from 'rpcnet/cluster';
        import { InferenceClient } from './dist/generated/inference/index.js';
        const inference = createPool({ seeds: ['cluster:4001'] }).client(InferenceClient);
        for await (const { text } of inference.complete('hello', '${ANSWER.slice(0, -2)}')) console.log(text);`;
      assert.equal(await run('web-certs', ['--input-type=module', '--eval', caller]), ' 3\n');
    });

    it('lets the operator change the cluster, also at a second node', async () => {
      const seed = `${ofRole('gateway')[0]?.ip}:4001`;
      const [worker] = ofRole('worker');
      await operate('operator-certs', `rotate-key ${seed}`);
      await operate('operator-certs', `tag ${seed} ${worker?.name} color=green`);
      assert.match(await operate('operator-certs', `nodes ${worker?.ip}:4001`), /color=green/);
    });

    it('accepts a pod whose hostname lacks its role', async () => {
      const pod = pods.start('shop-1', specOf('worker', {}));
      await pod.program.waitFor('worker-shop-1 is ready');
      await pods.stop(pod);
    });

    it('refuses a pod with another CLUSTER_NAME than the namespace', async () => {
      const { program } = pods.start(
        'worker-x',
        specOf('worker', { env: [{ name: 'CLUSTER_NAME', value: 'staging' }] }),
      );
      await assert.rejects(program.waitFor('is ready'), /ended without.*FAILED_PRECONDITION/s);
      assert.match(program.printed, /shop/);
    });
  });

  it("takes its name from a certificate with the manual's line for cert-manager, and is replaced by stopping it first", async () => {
    const gateway = pods.startMember('host-1', specOf('gateway', { secret: 'door' }));
    await pods.ready(gateway);
    const spec = specOf('worker', { secret: 'worker-1' });
    const old = pods.start('host-2', spec);
    await pods.ready(old);
    await assert.rejects(pods.start('host-3', spec).program.waitFor('is ready'), /ALREADY_EXISTS/);
    await pods.stop(old);
    await pods.ready(pods.start('host-4', spec));
    const [answer] = await Promise.all([ask(gateway), pods.stop(gateway)]);
    assert.deepEqual(answer, { text: ANSWER, workers: ['worker-1'] });
  });

  it('reads a key of rpcnet certs --node once it owns it, and takes its name from there', async () => {
    shell(`${RPCNET} certs --out machine --node gpu:7 && rm machine/ca_key.pem`, secrets);
    const spec = specOf('worker', { secret: 'machine', env: [ALONE] });
    await assert.rejects(pods.start('host-5', spec).program.waitFor('is ready'), /Permission denied to read/);
    shell('chown 1000 machine/*_key.pem', secrets);
    await pods.start('host-5', spec).program.waitFor('gpu:7 is ready');
  });

  it('is not root, reads the key that compose.yaml copies, and advertises ADVERTISE under its hostname', async () => {
    copyAsCompose(`${secrets}/volume`);
    assert.deepEqual(readdirSync(`${secrets}/volume`), ['ca_cert.pem', 'test_cert.pem', 'test_key.pem']);
    const env = [ALONE, { name: 'ADVERTISE', value: '127.0.0.7:4001' }];
    const { ip, program } = pods.start('c0ffee', {
      ...specOf('worker', { secret: 'volume', env }),
      securityContext: {},
    });
    await program.waitFor('is ready');
    assert.match(readFileSync(`/proc/${program.pid}/status`, 'utf8'), /^Uid:\s1000\s/m);
    assert.match(await run('volume', [INSTALLED, 'cluster', 'nodes', `${ip}:4001`]), /c0ffee.*127\.0\.0\.7:4001/);
  });
});

interface Answer {
  /** Or what went wrong. */
  readonly text: string;
  readonly workers: readonly string[];
}

async function ask(gateway: Pod | undefined): Promise<Answer> {
  const curl = pods.request(
    `http://${gateway?.ip}:${services.get('gateway')?.ports[0].targetPort}/complete?prompt=hello`,
  );
  if ((await curl.ended) !== 0 || /^event: .*error/im.test(curl.stdout)) return { text: curl.printed, workers: [] };
  const tokens = (curl.stdout.match(/\{"text".*/g) ?? []).map(
    (json) => JSON.parse(json) as { text: string; worker: string },
  );
  return { text: tokens.map(({ text }) => text).join(''), workers: [...new Set(tokens.map(({ worker }) => worker))] };
}

/** The pod of a deployment, with changes. */
function specOf(
  role: string,
  { secret, ...changes }: Partial<PodSpec['containers'][0]> & { readonly secret?: string },
): PodSpec {
  const spec = deployments.get(role)?.template.spec ?? assert.fail(`there is no deployment ${role}`);
  const volumes: PodSpec['volumes'] = secret === undefined ? spec.volumes : [{ secret: { secretName: secret } }];
  return { ...spec, volumes, containers: [{ ...spec.containers[0], ...changes }] };
}

/** Runs Node.js in a pod with a secret, and returns its output. */
async function run(secret: string, args: readonly string[]): Promise<string> {
  const { program } = pods.start('job', specOf('worker', { secret, args }));
  assert.equal(await program.ended, 0, program.printed);
  return program.stdout;
}

function operate(secret: string, command: string): Promise<string> {
  return run(
    secret,
    `${INSTALLED} cluster ${command} --cert certs/tls.crt --key certs/tls.key --ca certs/ca.crt`.split(' '),
  );
}

/** A `Certificate` with only the fields that the manual gives. */
function namedCertificate(name: string): string {
  const line = /\*\*cert-manager:.*/.exec(readDocument('docs/how-to/certificates.md'))?.[0] ?? '';
  const fields = Array.from(line.replace('worker-1', name).matchAll(/`(.+?)`/g), ([, field]) => field).join(', ');
  return `{ kind: Certificate, metadata: { name: ${name} }, spec: { secretName: ${name}, issuerRef: { name: cluster }, ${fields} } }`;
}

/** Runs the service `certs` in a folder that stands for its `/`. */
function copyAsCompose(volume: string): void {
  type Compose = {
    services: {
      certs: { entrypoint: [string, string, string]; volumes: (string | { source: string; target: string })[] };
    };
  };
  const compose = loadTool<{ parse(text: string): Compose }>('yaml').parse(
    readDocument('templates/shared/compose.yaml'),
  );
  const { entrypoint, volumes } = compose.services.certs;
  const root = generatorProject({});
  shell(`mkdir ${volume}`);
  for (const [source = '', target] of volumes.map((entry) =>
    typeof entry === 'string' ? entry.split(':') : [entry.source, entry.target],
  ))
    shell(
      `mkdir -p $(dirname .${target}) && ln -s ${source.startsWith('.') ? `${project}/${source}` : volume} .${target}`,
      root,
    );
  shell(entrypoint[2].replaceAll(' /', ' ./'), root);
}

const INSTALLED = 'node_modules/.bin/rpcnet';

/** A node that is its own seed begins a cluster. */
const ALONE = { name: 'SEED', value: '127.0.0.1:4001' };
