import assert from 'node:assert/strict';
import { it } from 'node:test';
import { generateFromText } from '../../../support/generate-from-text.ts';
import { HEAD, refused, taking } from '../../../support/refused.ts';

refused('a limit that is no number is refused', taking('{ /** @min low */ a: number }'), [
  '2:59',
  "'@min' needs a number",
  "write it like '@min 1'",
]);
refused('a limit without a number is refused', taking('{ /** @max */ a: number }'), [
  '2:59',
  "'@max' needs a number",
  "write it like '@max 1'",
]);
refused('a negative length is refused', taking('{ /** @maxLength -1 */ a: string }'), [
  '2:59',
  "'@maxLength' needs a whole number of at least 0",
  "write it like '@maxLength 20'",
]);
refused('a length with a fraction is refused', taking('{ /** @minLength 1.5 */ a: string }'), [
  '2:59',
  "'@minLength' needs a whole number of at least 0",
  "write it like '@minLength 20'",
]);
refused('a pattern that is no regular expression is refused', taking('{ /** @pattern [a-z */ a: string }'), [
  '2:59',
  "'@pattern' needs a valid regular expression",
  "write it like '@pattern ^[a-z]+$'; it gets the u flag",
]);
refused('a pattern with flags is refused', taking('{ /** @pattern /^a+$/i */ a: string }'), [
  '2:59',
  "'@pattern' takes no flags",
  "write '[aA]' for both cases; if this is a path, write its first slash as '[/]'",
]);
refused('a number in groups of digits is refused', taking('{ /** @max 1 000 */ a: number }'), [
  '2:59',
  "'@max' needs a number",
  "write it like '@max 1'",
]);
refused(
  'a base that would drop the limits of another is refused',
  `${taking('A')}\ninterface B { /** @maxLength 3 */ s: string | null }\ninterface C { s: string | null }\nexport interface A extends B, C {}`,
  [
    '6:31',
    "property 's' has other limits in an earlier base",
    'use the same limits in both, or remove it from one with Omit',
  ],
);
for (const [declared, errors] of [
  ['B { s: string }', ["property 's' loses the '@maxLength' of its base"]],
  ['B { /** @minLength 1 */ s: string }', ["property 's' loses the '@maxLength' of its base"]],
  ['B { /** @maxLength 9 */ s: string }', []],
  ["B { s: 'a' }", []],
  ["Omit<B, 's'> { s: string }", []],
] as const)
  it(`extends ${declared} ${errors.length > 0 ? 'is' : 'is not'} refused for a lost limit`, () => {
    const source = taking(
      'A',
      `interface B { /** @maxLength 3 */ s?: string }\nexport interface A extends ${declared}`,
    );
    const { files, diagnostics } = generateFromText({ 'a.rpc.ts': source });
    assert.deepEqual(
      diagnostics.map(({ message }) => message),
      errors,
    );
    assert.equal(files.length === 0, errors.length > 0);
  });
refused('an empty pattern is refused', taking('{ /** @pattern */ a: string }'), [
  '2:59',
  "'@pattern' needs a valid regular expression",
  "write it like '@pattern ^[a-z]+$'; it gets the u flag",
]);
refused('a limit given twice is refused', taking('{ /** @min 1 @min 2 */ a: number }'), [
  '2:66',
  "duplicate tag '@min'",
  'remove one of them',
]);
refused('limits in the wrong order are refused', taking('{ /** @min 5 @max 2 */ a: number }'), [
  '2:66',
  "'@min 5' is greater than '@max 2'",
  'swap the two values',
]);
refused('lengths in the wrong order are refused', taking('{ /** @minLength 5 @maxLength 2 */ a: string }'), [
  '2:72',
  "'@minLength 5' is greater than '@maxLength 2'",
  'swap the two values',
]);
refused('a number limit on a string is refused', taking('{ /** @max 5 */ a: string }'), [
  '2:59',
  "'@max' cannot be used with this type",
  '@min and @max are for number and bigint; to limit the items of an array, declare a type alias for them with the tag',
]);
refused('a length limit on a number is refused', taking('{ /** @maxLength 5 */ a: number | null }'), [
  '2:59',
  "'@maxLength' cannot be used with this type",
  '@minLength and @maxLength are for string, Uint8Array, arrays, Set, Map and Record',
]);
refused('a pattern on a list of strings is refused', taking('{ /** @pattern ^a$ */ a: string[] }'), [
  '2:59',
  "'@pattern' cannot be used with this type",
  '@pattern is for string; to check the items of an array, declare a type alias for them with the tag',
]);
refused('a limit on an object is refused', taking('A', '/** @maxLength 5 */\nexport type A = { x: string };'), [
  '3:5',
  "'@maxLength' cannot be used with this type",
  '@minLength and @maxLength are for string, Uint8Array, arrays, Set, Map and Record',
]);
refused('a limit on an interface is refused', taking('A', '/** @maxLength 5 */\nexport interface A { x: string }'), [
  '3:5',
  "'@maxLength' has no effect here",
  'use it on properties, type aliases, or methods with the name of a parameter',
]);
const STRAY_HINT =
  'use it in the last doc comment of properties, type aliases, or methods with the name of a parameter';
for (const [where, type, at] of [
  ['on a member of a tuple', '[/** @maxLength 5 */ a: string]', '3:22'],
  ['on an index signature', '{ /** @maxLength 5 */ [key: string]: string }', '3:23'],
  ['before a second doc comment', '{ /** @maxLength 5 */ /** A name. */ a: string }', '3:23'],
  ['at the end of a line', '{ a: string; /** @maxLength 5 */\n b: string }', '3:34'],
  ['in a comment with one star', '{ /* @maxLength 5 */ a: string }', '3:22'],
  ['behind its property', '{ a: string /** @maxLength 5 */ }', '3:33'],
] as const) {
  refused(`a limit ${where} is refused`, taking('A', `export type A = ${type};`), [
    at,
    "'@maxLength' has no effect here",
    STRAY_HINT,
  ]);
}
refused(
  'a limit on a parameter is refused',
  `${HEAD}export interface TestService extends Service { m(/** @max 1 */ a: number): Promise<void> }\n`,
  ['2:54', "'@max' has no effect here", STRAY_HINT],
);
refused('a limit that a sized number never reaches is refused', taking('{ /** @max 1000 */ a: int8 }'), [
  '2:59',
  "'@max 1000' is outside the range of int8",
  'use a value from -128 to 127',
]);
refused('a fraction as the limit of a bigint is refused', taking('{ /** @min 0.5 */ a: bigint }'), [
  '2:59',
  "'@min' of a bigint needs a whole number",
  'use a whole number of at most 2^53 - 1',
]);
refused(
  'a limit of a method without a parameter is refused',
  `${HEAD}export interface TestService extends Service {\n  /** @maxLength 20 */\n  m(name: string): Promise<void>;\n}\n`,
  ['3:7', "'@maxLength' on a method needs the name of a parameter", "write '@maxLength name …'"],
);
refused(
  'a limit for a parameter that is not there is refused',
  `${HEAD}export interface TestService extends Service {\n  /** @maxLength nam 20 */\n  m(name: string): Promise<void>;\n}\n`,
  ['3:7', "'@maxLength' on a method needs the name of a parameter", "write '@maxLength name …'"],
);
refused(
  'a limit that does not fit its parameter is refused',
  `${HEAD}export interface TestService extends Service {\n  /** @maxLength count 20 */\n  m(count: number): Promise<void>;\n}\n`,
  [
    '3:7',
    "'@maxLength' cannot be used with this type",
    '@minLength and @maxLength are for string, Uint8Array, arrays, Set, Map and Record',
  ],
);
refused('a tag in another spelling is refused', taking('{ /** @maxlength 5 */ a: string }'), [
  '2:59',
  "unknown tag '@maxlength'",
  "did you mean '@maxLength'?",
]);
refused('a limit with its name in JSON Schema is refused', taking('{ /** @maximum 5 */ a: number }'), [
  '2:59',
  "unknown tag '@maximum'",
  "did you mean '@max'?",
]);
refused('a tag of methods on a field is refused', taking('{ /** @timeout 5s */ a: string }'), [
  '2:59',
  "'@timeout' has no effect here",
  'use it on methods',
]);
refused(
  'a tag of methods on a service is refused',
  `${HEAD}/** @idempotent */\nexport interface TestService extends Service { m(): Promise<void> }\n`,
  ['2:5', "'@idempotent' has no effect here", 'use it on methods'],
);
