import assert from 'node:assert/strict';
import { mkdirSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { after, before, describe, it } from 'node:test';
import { checkMenus } from '../../../site/check-menus.mjs';

describe("the check of the site's menus", () => {
  let folder: string;

  before(() => {
    folder = mkdtempSync(join(tmpdir(), 'site-menus-'));
    mkdirSync(join(folder, 'api/browser'), { recursive: true });
    for (const page of ['guide.md', 'api/index.md']) writeFileSync(join(folder, page), '# Title\n');
  });

  after(() => rmSync(folder, { recursive: true }));

  it('accepts links to a page, to a section and to the index of a folder', () => {
    const sidebar = { '/': [{ text: 'Group', items: [{ link: '/guide' }, { link: '/api/' }] }] };
    assert.doesNotThrow(() => checkMenus({ nav: [{ link: '/guide#start' }], sidebar }, folder));
  });

  it('names each link without a page, in the top bar and at any depth of a sidebar', () => {
    const sidebar = {
      '/api/': [{ items: [{ link: '/api/' }, { link: '/api/browser/' }] }],
      '/': [{ items: [{ items: [{ link: '/deep' }] }] }],
    };
    assert.throws(
      () => checkMenus({ nav: [{ link: '/top' }], sidebar }, folder),
      /the site lacks: \/top, \/api\/browser\/, \/deep\. /,
    );
  });
});
