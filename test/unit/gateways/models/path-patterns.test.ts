import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { expectPaths } from '../../../../src/gateways/models/model-node.ts';
import { isPathPattern, matchesPath } from '../../../../src/gateways/models/relay/path-patterns.ts';

describe('a path pattern', () => {
  const escapes = [
    '..',
    '.',
    '%2e%2e',
    '.%2E',
    '%252e%252e',
    '..%2fadmin',
    'a%2Fb',
    'a%252fb',
    'a\\b',
    'a%5Cb',
    '..;x',
    'a%00',
    '#',
  ];
  for (const [pattern, fitting, others] of [
    ['/jobs', ['/jobs'], ['/jobs/', '/jobs/7', '/Jobs']],
    [
      '/jobs/*',
      ['/jobs/7', '/jobs/7/log/', '/jobs/', '/jobs/a..b', '/jobs/100%25', '/jobs/%C3%A9'],
      ['/jobs', '/jobs7', '/jobs//7', '/jobs/7/../../x'],
    ],
    ['/results/{name}', ['/results/a.mp4', '/results/a%20b'], ['/results/', '/results/a/b', '/results']],
    ['/{user}/files/{name}.png', ['/ada/files/a.png'], ['/ada/files/.png', '/ada/files/a.jpg', '/../files/a.png']],
    ['/files/{p:path}', ['/files/a', '/files/a/b'], ['/files', '/files/a/../../x']],
    ['/über/{name}', ['/%C3%BCber/a', '/%c3%bcber/a'], ['/uber/a']],
  ] as const)
    it(`${pattern} takes its paths and no others`, () => {
      const escaping = escapes.map((segment) => `/${pattern.split('/')[1]}/${segment}`);
      assert.deepEqual(
        [...fitting, ...others, ...escaping].filter((path) => matchesPath(pattern, path)),
        fitting,
      );
    });

  it('is refused with advice if it would not match its requests', () => {
    for (const path of ['/jobs/:id', '/jobs/<int:id>', '/jobs/[id]', '/jobs/{id', '/a,/b', '/a,default', '/a/../b'])
      assert.throws(() => expectPaths('paths', [path]), /would not match its requests: \w/, path);
    expectPaths('paths', [
      'default',
      '/v1/models/{name}:predict',
      '/jobs/{id:int}',
      '/tiles/{x},{y}',
      '/.well-known/*',
    ]);
  });

  it('has a star only as its last segment', () => {
    assert.deepEqual(['/*', '/a/*', '/a*', '/*/b', 'a', '/a?b'].filter(isPathPattern), ['/*', '/a/*']);
  });
});
