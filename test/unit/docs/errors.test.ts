import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import { ERROR_CODES, type ErrorCode } from '../../../src/base/errors/codes.ts';
import { RpcError } from '../../../src/base/errors/rpc-error.ts';
import { readDocument, sectionOf, tableRows } from './markdown.ts';

describe('docs/reference/errors.md', () => {
  const rows = tableRows(sectionOf(readDocument('docs/reference/errors.md'), 'Codes')).slice(1);

  test('lists every code in the order of its number', () => {
    assert.deepEqual(
      rows.map(([code], index) => [index + 1, code]),
      Object.entries(ERROR_CODES).map(([code, number]) => [number, `\`${code}\``]),
    );
  });

  test('says which codes are retryable by default', () => {
    assert.deepEqual(
      rows.map(([code, , , retryable]) => [code, retryable]),
      Object.keys(ERROR_CODES).map((code) => [
        `\`${code}\``,
        new RpcError(code as ErrorCode, '').retryable ? 'yes' : 'no',
      ]),
    );
  });

  test('says of every code what it means and who raises it', () => {
    assert.deepEqual(
      rows.filter(
        (row) => row.length !== 4 || row[1] === '' || !/^(local|peer|handler)(, (peer|handler))*$/.test(row[2] ?? ''),
      ),
      [],
    );
  });
});
