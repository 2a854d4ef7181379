import assert from 'node:assert/strict';
import { chmodSync, copyFileSync, mkdirSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import { generatorProject } from '../support/generator-project.ts';
import { shell } from './shell.ts';

/** What a stage of a Dockerfile has built. */
export interface Image {
  /** The folder that stands for `/`. */
  readonly root: string;
  readonly env: string[];
  workdir: string;
  user: string;
  entrypoint: readonly string[];
  command: readonly string[];
}

/** Follows a project's Dockerfile without Docker. Each stage is a folder, and the Node.js of this process stands for the base image. */
export function buildImage(project: string): Image {
  const context = generatorProject({});
  const ignored = linesOf(readFileSync(join(project, '.dockerignore'), 'utf8'));
  shell(`cp -a ${project}/. . && rm -rf ${ignored.map((path) => `./${path}`).join(' ')}`, context);
  const sources = new Map([['', context]]);
  const [, ...stages] = readFileSync(join(project, 'Dockerfile'), 'utf8').split(/^FROM /m);
  let image: Image | undefined;
  for (const [from = '', ...steps] of stages.map(linesOf)) {
    image = { root: generatorProject({}), env: [], workdir: '/', user: '0', entrypoint: [], command: [] };
    for (const step of steps) runStep(image, step, sources);
    sources.set(from.replace(/.* AS /, ''), image.root);
  }
  assert.ok(image);
  chmodSync(image.root, 0o755);
  copyFileSync(process.execPath, join(image.root, 'node'));
  return image;
}

function runStep(image: Image, step: string, sources: ReadonlyMap<string, string>): void {
  const [instruction, ...words] = step.split(' ');
  const rest = words.join(' ');
  const cwd = join(image.root, image.workdir);
  mkdirSync(cwd, { recursive: true });
  if (instruction === 'WORKDIR') image.workdir = rest;
  else if (instruction === 'USER') image.user = rest;
  else if (instruction === 'ENV') image.env.push(...words);
  else if (instruction === 'ENTRYPOINT') image.entrypoint = JSON.parse(rest);
  else if (instruction === 'CMD') image.command = JSON.parse(rest);
  else if (instruction === 'RUN') shell(`export npm_config_prefer_offline=true npm_config_audit=false && ${rest}`, cwd);
  else if (instruction === 'COPY') shell(copyCommand(words, sources), cwd);
  else assert.fail(`this test cannot follow the step: ${step}`);
}

function copyCommand(words: readonly string[], sources: ReadonlyMap<string, string>): string {
  const flag = (name: string): string | undefined => words.find((word) => word.startsWith(`--${name}=`))?.split('=')[1];
  const paths = words.filter((word) => !word.startsWith('--'));
  const target = paths.pop();
  const owner = flag('chown');
  const from = paths.map((path) => `${sources.get(flag('from') ?? '')}/${path}`).join(' ');
  return `${owner === undefined ? '' : `chown -R ${owner} ${from} && `}cp -a ${from} ./${target}`;
}

function linesOf(text: string): string[] {
  return text.split('\n').filter((line) => line !== '' && !line.startsWith('#'));
}
