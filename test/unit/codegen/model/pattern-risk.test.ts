import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { longestSafeText, riskOfPattern } from '../../../../src/codegen/model/pattern-risk.ts';
import { formatDiagnostic } from '../../../../src/codegen/sources/diagnostic.ts';
import { generateFromText } from '../../../support/generate-from-text.ts';

const EXPONENTIAL = [
  String.raw`^(\w+\s?)+$`,
  '^(a*)*$',
  '(a|a)*b',
  '(?:x+x+)+y',
  String.raw`^(\d+|\w+)*$`,
  String.raw`^(\w{1,20}\s?){1,20}$`,
  String.raw`^\s*(\S+\s*)*$`,
  String.raw`^(\w+\s?){1,10}$`,
  String.raw`^(\w{1,9}\s?){1,9}$`,
  '^([a-z]+){5}$',
  String.raw`^(\p{Script=Arabic}|\p{L}|\s)+$`,
  String.raw`^(\d+,?)+\b`,
  String.raw`^(\S+\s*){50,}`,
  String.raw`^([\uAC00-\uD7A3]{1,10}\s?)+$`,
  String.raw`^(\p{Script=Katakana}{1,20}\s?)+$`,
];
const POLYNOMIAL = [
  '(?=.*a.*b.*c)',
  String.raw`\d+\b`,
  String.raw`\s+$`,
  String.raw`^\d+\d+$`,
  '^.*a.*b.*$',
  String.raw`^\d+$|\s+$`,
];
const HARMLESS = [
  '^[a-z]+$',
  'foo',
  String.raw`\b\w+`,
  '(a+)+',
  String.raw`^[^@\s]+@[^@\s]+$`,
  String.raw`^[\w.]+@[\w.]+\.\w+$`,
  '^[a-z0-9]+(-[a-z0-9]+)*$',
  String.raw`^\p{L}[\p{L}\p{M} ]*$`,
  '^[0-9a-f]{8}-[0-9a-f]{4}$',
  String.raw`^(?<year>\d{4})-\d\d$`,
  String.raw`^(?:[a-z]{1,63}\.)+[a-z]{2,}$`,
  String.raw`^\s*\S+\s*$`,
  '^[A-Za-z0-9+/]*={0,2}$',
  String.raw`^(\d{1,3}\.){3}\d{1,3}$`,
  String.raw`^\w+(\s\w+){0,9}$`,
  String.raw`^(\d{4}-?){4}$`,
  `^${'('.repeat(60)}a${'){2}'.repeat(60)}$`,
];

describe('the risk of a pattern', () => {
  for (const pattern of EXPONENTIAL)
    it(`is exponential for ${pattern}`, () => assert.equal(riskOfPattern(pattern), 'exponential'));
  for (const pattern of POLYNOMIAL)
    it(`is polynomial for ${pattern}`, () => assert.equal(riskOfPattern(pattern), 'polynomial'));
  for (const pattern of HARMLESS)
    it(`is none for ${pattern.slice(0, 40)}`, () => assert.equal(riskOfPattern(pattern), undefined));
});

describe('the longest safe text', () => {
  for (const [pattern, length] of [
    [String.raw`\S+@\S+`, 1_000],
    [String.raw`^\d+\d+$|^\s+\s+$`, 1_000],
    [String.raw`\S+@\S+\.\S+`, 363],
    [String.raw`^\d+\d+-[a-z]+[a-z]+$`, 363],
    ['^(?:(?!.*a.*b).)+$', 363],
    ['^.*a.*b.*c.*$', 117],
  ] as const) {
    it(`has ${length} characters for ${pattern}`, () => {
      assert.equal(longestSafeText(pattern), length);
    });
  }
});

const warningsOf = (fields: string, types = ''): readonly string[] => {
  const text = `import type { Service } from 'rpcnet';\n${types}\nexport interface A {\n${fields}\n}\nexport interface AService extends Service { a(a: A): Promise<void> }`;
  const { diagnostics, warnings, files } = generateFromText({ 'a.rpc.ts': text });
  assert.deepEqual(diagnostics, []);
  assert.notEqual(files.length, 0);
  return warnings.map((warning) => formatDiagnostic(warning).split('\n')[0] ?? '');
};

describe('the generator warns', () => {
  it('of a pattern that can explode, whatever the length', () => {
    const [warning = ''] = warningsOf('/** @maxLength 40 @pattern ^(a+)+$ */ a: string;');
    assert.match(warning, /:4:19: warning: this '@pattern' can block the process/u);
  });

  it('also if another comment follows the doc comment', () => {
    assert.equal(warningsOf('/** @pattern ^(a+)+$ */\n// Another comment.\na: string;').length, 1);
  });

  it('of a slow pattern only where text can be long', () => {
    assert.match(warningsOf(String.raw`/** @pattern \s+$ */ a: string;`)[0] ?? '', /can take very long/u);
    assert.deepEqual(warningsOf(String.raw`/** @maxLength 100 @pattern \s+$ */ a: string;`), []);
  });

  it('of a pattern that is slow for a text of the allowed length', () => {
    assert.match(
      warningsOf(String.raw`/** @maxLength 1000 @pattern \S+@\S+\.\S+ */ a: string;`)[0] ?? '',
      /can take very long/u,
    );
    assert.deepEqual(warningsOf(String.raw`/** @maxLength 254 @pattern \S+@\S+\.\S+ */ a: string;`), []);
  });

  it('of the slow pattern of an alias unless each use limits the length', () => {
    const alias = String.raw`/** @pattern \s+$ */ export type Name = string;`;
    assert.deepEqual(warningsOf('/** @maxLength 9 */ a: Name | null;', alias), []);
    assert.equal(warningsOf('/** @maxLength 9 */ a: Name; b: Name[];', alias).length, 1);
  });
});

describe('generated code', () => {
  const text = `import type { Service } from 'rpcnet';
/** @pattern ^(a+)+$ */
export type Name = string;
export interface AService extends Service {
  /** @maxLength name 20 @maxLength names 3 */
  a(name: Name, names: Name[]): Promise<void>;
}`;
  const { files } = generateFromText({ 'a.rpc.ts': text });
  const codec = files.find(({ path }) => path.endsWith('codec.ts'))?.text ?? '';

  it('checks the length of a text before the pattern of its alias, on both sides', () => {
    for (const part of ['function writeAParameters', 'function readAParameters']) {
      const body = codec.slice(codec.indexOf(part));
      assert.ok(
        body.indexOf('isLongerThan(name, 20)') > 0 && body.indexOf('isLongerThan(name, 20)') < body.indexOf('_PATTERN'),
        part,
      );
    }
  });

  it('tries no pattern on long text, also where the definition sets no length', () => {
    for (const part of ['function writeAParameters', 'function readAParameters']) {
      const body = codec.slice(codec.indexOf(part));
      assert.match(body.slice(0, body.indexOf('\n}')), /isLongerThan\(\w+, 1000\).*_PATTERN/su);
    }
  });

  it('checks the length of an array before it reads the items', () => {
    const body = codec.slice(codec.indexOf('function readAParameters'));
    assert.match(body, /const count = reader\.readCount\(1\);\n\s*if \(count > 3\) throw/u);
  });
});

describe('a pattern that is too large to tell', () => {
  const words = Array.from({ length: 600 }, (_, i) => `word${i}`).join('|');

  it('has an unknown risk only if it repeats a group', () => {
    assert.equal(riskOfPattern(String.raw`^(\w+\s?)+(${words})$`), 'unknown');
    assert.equal(riskOfPattern(`^(${words})$`), undefined);
  });
});
