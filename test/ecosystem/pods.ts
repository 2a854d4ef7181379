import assert from 'node:assert/strict';
import { constants, mkdirSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { RunningProgram } from '../e2e/readme-project.ts';
import { NamespaceNetwork } from '../support/namespace-network.ts';
import type { Image } from './docker-image.ts';

/** What this test follows of a pod's `spec`. */
export interface PodSpec {
  readonly terminationGracePeriodSeconds: number;
  readonly securityContext?: { readonly runAsUser?: number };
  readonly volumes: readonly [{ readonly secret: { readonly secretName: string } }];
  readonly containers: readonly [
    {
      readonly args?: readonly string[];
      readonly env?: readonly Variable[];
      readonly volumeMounts: readonly [{ readonly mountPath: string }];
      readonly readinessProbe: { readonly httpGet: { readonly path: string; readonly port: number } };
      readonly lifecycle?: { readonly preStop: { readonly sleep: { readonly seconds: number } } };
    },
  ];
}

interface Variable {
  readonly name: string;
  readonly value?: string;
  readonly valueFrom?: { readonly fieldRef: { readonly fieldPath: string } };
}

export interface Pod {
  readonly name: string;
  readonly ip: string;
  readonly spec: PodSpec;
  readonly program: RunningProgram;
}

/** Runs pods without Kubernetes. Each has its own address, hostname and mounts, a read-only image, and no privileges. */
export class Pods {
  readonly #network = new NamespaceNetwork(32);
  readonly #image: Image;
  readonly #secrets: string;
  readonly #headlessService: string;
  readonly #pods: Pod[] = [];
  readonly #published = new Set<string>();

  constructor(image: Image, secrets: string, headlessService: string) {
    this.#image = image;
    this.#secrets = secrets;
    this.#headlessService = headlessService;
  }

  /** Starts a pod that the headless service lists while it runs. */
  startMember(name: string, spec: PodSpec): Pod {
    this.#published.add(this.#network.ip(this.#pods.length + 1));
    return this.start(name, spec);
  }

  start(name: string, spec: PodSpec): Pod {
    const { root, workdir, entrypoint, command, user, env: imageEnv } = this.#image;
    const [{ args = command, env = [], volumeMounts }] = spec.containers;
    const host = this.#pods.length + 1;
    const ip = this.#network.ip(host);
    const fields: Record<string, string> = { 'metadata.namespace': 'shop', 'metadata.name': name, 'status.podIP': ip };
    const variables = env.map(
      ({ name, value, valueFrom }) => `${name}=${valueFrom ? fields[valueFrom.fieldRef.fieldPath] : value}`,
    );
    const mountPath = join(root, volumeMounts[0].mountPath);
    mkdirSync(mountPath, { recursive: true });
    const uid = spec.securityContext?.runAsUser ?? user;
    const words = [`PATH=${root}`, ...imageEnv, ...variables, ...entrypoint, ...args];
    const steps = [
      `hostname ${name}`,
      `mount --bind ${root}/hosts /etc/hosts`,
      `mount --bind -o ro ${root} ${root}`,
      `mount --bind -o ro ${this.#secrets}/${spec.volumes[0].secret.secretName} ${mountPath}`,
      `cd ${root}${workdir}`,
      `exec setpriv --reuid ${uid} --regid ${uid} --clear-groups --no-new-privs env -i ${words.map(quoted).join(' ')}`,
    ];
    this.#publish();
    const pod = {
      name,
      ip,
      spec,
      program: this.#runOn(host, `unshare --uts --mount sh -c ${quoted(steps.join(' && '))}`),
    };
    this.#pods.push(pod);
    return pod;
  }

  /** Waits for the readiness probe. */
  async ready({ name, ip, spec, program }: Pod): Promise<void> {
    const { path, port } = spec.containers[0].readinessProbe.httpGet;
    const deadline = AbortSignal.timeout(60_000);
    while ((await this.request(`http://${ip}:${port}${path}`).ended) !== 0) {
      const status = await Promise.race([program.ended, sleep(500)]);
      assert.ok(status === undefined && !deadline.aborted, `${name} did not become ready:\n${program.printed}`);
    }
  }

  /** Runs `preStop`, sends SIGTERM, and expects a clean exit within the grace period. */
  async stop({ ip, spec, program }: Pod): Promise<void> {
    const timer = setTimeout(() => program.kill(), 1_000 * spec.terminationGracePeriodSeconds);
    await sleep(1_000 * (spec.containers[0].lifecycle?.preStop.sleep.seconds ?? 0));
    program.terminate();
    const status = await program.ended;
    clearTimeout(timer);
    this.#published.delete(ip);
    this.#publish();
    assert.equal(status, 0, program.printed);
  }

  /** Sends a GET from another host of the pods' network, without retries. */
  request(url: string): RunningProgram {
    return this.#runOn(0, `curl --silent --show-error --fail-with-body --noproxy '*' --max-time 60 ${quoted(url)}`);
  }

  async close(): Promise<void> {
    for (const { program } of this.#pods) program.kill();
    await Promise.all(this.#pods.map(({ program }) => program.ended));
    this.#network.remove();
  }

  #runOn(host: number, command: string): RunningProgram {
    return new RunningProgram(`exec ${this.#network.commandOn(host).join(' ')} ${command}`, '/');
  }

  /**
   * Overwrites the hosts file in place, padded to a fixed length. After a truncation, a starting pod
   * could read an empty file and find no seed, and a renamed file would not reach the bind mounts.
   */
  #publish(): void {
    const lines = [...this.#published].map((ip) => `${ip} ${this.#headlessService}\n`);
    writeFileSync(`${this.#image.root}/hosts`, lines.join('').padEnd(2_048, '\n'), {
      flag: constants.O_WRONLY | constants.O_CREAT,
    });
  }
}

function quoted(word: string): string {
  return `'${word.replaceAll("'", "'\\''")}'`;
}
