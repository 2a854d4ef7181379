import { generatorProject } from '../support/generator-project.ts';
import { REPOSITORY } from '../unit/docs/markdown.ts';
import { shell } from './shell.ts';

/** A local git repository from which package managers install RpcNet. */
export interface GitPackage {
  readonly url: string;
  readonly commit: string;
}

/** Commits the files as they are in the checkout, committed or not, to a repository that is removed at the end of the test file. */
export function createGitPackage(): GitPackage {
  const repository = generatorProject({});
  const git = `git --git-dir=${repository}/.git --work-tree=${REPOSITORY} -c user.name=Test -c user.email=test@example.com`;
  shell(`git init -q ${repository} && ${git} add --all && ${git} commit -q --no-gpg-sign -m Test`);
  return { url: `git+file://${repository}`, commit: shell('git rev-parse HEAD', repository).trim() };
}
