import { HEAD, refused, taking } from '../../../support/refused.ts';

refused(
  'a method declared twice is refused',
  `${HEAD}export interface TestService extends Service { m(): Promise<void>; m(): Promise<string> }\n`,
  ['2:68', "duplicate method 'm'", 'rename one of them: overloads are not supported'],
);
refused('a field declared twice is refused', taking('A', 'export interface A { x: number; y?: string; x?: string }'), [
  '3:45',
  "duplicate property 'x'",
  'rename or remove one of them',
]);
refused(
  'a parameter declared twice is refused',
  `${HEAD}export interface TestService extends Service { m(a: string, a: number): Promise<void> }\n`,
  ['2:61', "duplicate parameter 'a'", 'rename one of them'],
);
refused(
  'an interface declared twice is refused',
  taking('A', 'export interface A { x: number }\nexport interface A { y: number }'),
  ['4:18', "duplicate declaration of 'A'", 'merge the declarations, or rename one of them'],
);
refused('a class is refused', taking('string', 'export class A {}'), [
  '3:8',
  'classes are not supported',
  'declare an interface with the properties to send',
]);
refused('an import for its side effects is refused', `import './other.ts';\n${taking('string')}`, [
  '1:1',
  'a definition can only import types',
  'remove this import: definitions are never executed',
]);
refused('a value import is refused', `import { A } from './other.ts';\n${taking('string')}`, [
  '1:10',
  'a definition can only import types',
  "write 'import type { … }'",
]);
refused('a namespace is refused as a type', `import type * as A from './other.ts';\n${taking('A')}`, [
  '3:53',
  "'A' is a namespace, not a type",
  'name a type in it',
]);
refused(
  'a name that the imported file does not export is refused',
  `import type { B } from './other.ts';\n${taking('B')}`,
  ['3:53', "module './other.ts' has no exported interface or type 'B'", 'check the name'],
);
refused(
  'an import of a missing file is refused where it is used',
  `import type { A } from './missing.ts';\n${taking('A')}`,
  ['3:53', "cannot find module './missing.ts'", 'check the path'],
);
refused('a type that is not exported is refused', taking('A', 'interface A { x: number }'), [
  '3:11',
  "'A' is not exported, but generated code has to import it",
  "write 'export' before its declaration",
]);
refused('an imported class is refused where it is used', `import type { Car } from './other.ts';\n${taking('Car')}`, [
  '3:53',
  "'Car' is a class: classes are not supported",
  'declare an interface with the properties to send',
]);
refused(
  'an imported constant is refused where it is used',
  `import type { limit } from './other.ts';\n${taking('limit')}`,
  ['3:53', "'limit' is a value, not a type", 'use an interface or a type alias'],
);
refused(
  'an import of a type that is not exported is refused with the way out',
  `import type { Hidden } from './other.ts';\n${taking('Hidden')}`,
  [
    '3:53',
    "module './other.ts' has no exported interface or type 'Hidden'",
    "add 'export' to its declaration in './other.ts'",
  ],
);
refused('imports in a circle are refused', `import type { Loop } from './loop.ts';\n${taking('Loop')}`, [
  '3:53',
  "circular re-export of 'Loop'",
  'import it from the file that declares it',
]);
refused('a default import of a file without one is refused', `import type A from './other.ts';\n${taking('A')}`, [
  '3:53',
  "module './other.ts' has no exported interface or type 'default'",
  'check the name',
]);
refused('a package that is not installed is refused', `import type { A } from 'some-package';\n${taking('A')}`, [
  '3:53',
  "cannot find module 'some-package'",
  "install the package and its types, or check 'paths' in tsconfig.json",
]);
