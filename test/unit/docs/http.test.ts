import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import { HTTP_STATUS } from '../../../src/gateways/http/http-error.ts';
import { readDocument, sectionOf, tableRows } from './markdown.ts';

describe('docs/reference/http-gateway.md', () => {
  test('has the status of every code', () => {
    const rows = tableRows(sectionOf(readDocument('docs/reference/http-gateway.md'), 'Errors')).slice(1);
    const written = rows.flatMap(([codes = '', status]) =>
      [...codes.matchAll(/`(\w+)`/g)].map(([, code]) => [code, Number.parseInt(status, 10)]),
    );
    assert.deepEqual(Object.fromEntries(written), HTTP_STATUS);
  });
});
