import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { hiddenObjectTypes, undescribedFunctions } from '../../ecosystem/api-page.ts';

const section = (heading: string, code: string, text = '') => `${heading}\n\n\`\`\`ts\n${code}\n\`\`\`\n\n${text}\n\n`;

describe("the checks of the site's API pages", () => {
  it('name each function, method and overload without a description', () => {
    const page = [
      section('# Function: connect()', 'function connect(): void;', '## Returns'),
      section('### close()', 'close(): void;', 'Closes the connection.'),
      section('### flush()?', 'optional flush(): void;', '#### Returns'),
      section('#### Call Signature', 'route<T>(path): this;', '##### Parameters'),
    ].join('');
    assert.deepEqual(undescribedFunctions(page), ['function connect', 'optional flush', 'route']);
  });

  it('name each declaration and parameter that shows `object` instead of properties', () => {
    const page = [
      section('### tls?', 'readonly tls?: object;'),
      section('### upload', 'readonly upload: { maxBytes: number };', 'An object.'),
      '| `options` | [`CallOptions`](CallOptions.md) & `object` |\n',
      '| `id` | `string` |\n',
    ].join('');
    assert.deepEqual(hiddenObjectTypes(page), ['tls?', 'options']);
  });
});
