import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { isPathPattern, matchesPath } from '../../../src/models/relay/path-patterns.ts';

describe('a path pattern', () => {
  const escapes = ['..', '.', '%2e%2e', '.%2E', '%252e%252e', '..%2fadmin', 'a%2Fb', 'a%252fb', 'a\\b', 'a%5Cb', '..;x', 'a%00', '#'];
  for (const [pattern, fitting, others] of [
    ['/jobs', ['/jobs'], ['/jobs/', '/jobs/7', '/Jobs']],
    [
      '/jobs/*',
      ['/jobs/7', '/jobs/7/log/', '/jobs/', '/jobs/a..b', '/jobs/100%25', '/jobs/%C3%A9'],
      ['/jobs', '/jobs7', '/jobs//7', '/jobs/7/../../x'],
    ],
    ['/results/{name}', ['/results/a.mp4', '/results/a%20b'], ['/results/', '/results/a/b', '/results']],
    ['/{user}/files/{name}.png', ['/ada/files/a.png'], ['/ada/files/.png', '/ada/files/a.jpg', '/../files/a.png']],
  ] as const)
    it(`${pattern} takes its paths and no others`, () => {
      const escaping = escapes.map((segment) => `/${pattern.split('/')[1]}/${segment}`);
      assert.deepEqual(
        [...fitting, ...others, ...escaping].filter((path) => matchesPath(pattern, path)),
        fitting,
      );
    });

  it('has a star only as its last segment', () => {
    assert.deepEqual(['/*', '/a/*', '/a*', '/*/b', 'a', '/a?b'].filter(isPathPattern), ['/*', '/a/*']);
  });
});
