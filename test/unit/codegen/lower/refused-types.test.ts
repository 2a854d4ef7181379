import { refused, taking } from '../../../support/refused.ts';

refused('a field without a type is refused', taking('{ a }'), ['2:55', "property 'a' has no type", "write 'a: T'"]);
refused('a field named constructor is refused', taking('{ constructor: string }'), [
  '2:55',
  "property name 'constructor' is not supported: every object already has it",
  'choose another name',
]);
refused('a quoted field named __proto__ is refused', taking("{ '__proto__': string }"), [
  '2:55',
  "property name '__proto__' is not supported: every object already has it",
  'choose another name',
]);
refused('a field named __proto__ is refused', taking('{ __proto__: string }'), [
  '2:55',
  "property name '__proto__' is not supported: every object already has it",
  'choose another name',
]);
refused('a computed field name is refused', taking('{ [Symbol.iterator]: number }'), [
  '2:56',
  'computed property names are not supported',
  "write 'name: T'",
]);
const TEMPORAL = [
  "type 'Temporal.Instant' is not supported",
  'send it as a string: write it with toString(), and read it with from()',
];
refused('a global class of Temporal is refused with advice', taking('Temporal.Instant'), ['2:53', ...TEMPORAL]);
refused(
  'a class of Temporal that a polyfill declares as an interface is refused once',
  taking(
    'Temporal.Instant',
    'export namespace Temporal { export interface Instant { add(): Instant; round(): Instant } }',
  ),
  ['3:46', ...TEMPORAL],
);
refused(
  'an interface whose name only resembles Temporal keeps the general advice',
  taking('TemporalDuration', 'export interface TemporalDuration { add(): void }'),
  [
    '3:37',
    'methods are only supported in services',
    'send data, and call the function on the client or the server; Omit can leave it out',
  ],
);
refused('a method in a message is refused', taking('{ f(): void }'), [
  '2:55',
  'methods are only supported in services',
  'send data, and call the function on the client or the server; Omit can leave it out',
]);
refused(
  'a type that always contains itself is refused',
  taking('A', 'export interface A { a: B }\nexport interface B { a: A }'),
  [
    '3:18',
    "'A' always contains another 'A', so no value can exist",
    'make one of the properties between them optional, nullable or an array',
  ],
  [
    '4:18',
    "'B' always contains another 'B', so no value can exist",
    'make one of the properties between them optional, nullable or an array',
  ],
);
refused('an unknown namespace is refused', taking('NS.A'), [
  '2:53',
  "cannot find name 'NS.A'",
  'declare it, or import it',
]);
refused('an unknown name is refused', taking('Missing'), [
  '2:53',
  "cannot find name 'Missing'",
  'declare it, or import it',
]);
refused('a promise inside a message is refused', taking('Promise<string>'), [
  '2:53',
  "'Promise' is only allowed as the return type of a method",
  'use the type without Promise',
]);
refused('a stream inside a message is refused', taking('Stream<string>[]'), [
  '2:53',
  "'Stream' is only allowed as the return type or the last parameter of a method",
  'use an array for several values in one message',
]);
refused('Buffer is refused', taking('Buffer'), [
  '2:53',
  "type 'Buffer' is not supported",
  'use Uint8Array: callers can still pass a Buffer',
]);
refused(
  'an import type in a signature is refused',
  taking("import('./b.ts').B"),
  ['2:53', "cannot find module './b.ts'", 'check the path'],
  [
    '2:53',
    "'import(…)' types are not supported in the signature of a method",
    "write 'import type { Name } from …' at the top of the file",
  ],
);
refused('a mapped type is refused', taking('{ [K in string]: number }'), [
  '2:53',
  'only a type checker can evaluate a mapped type',
  "check that 'npx tsc --noEmit' can resolve the imports of the definition, or write the resulting type",
]);
refused('a conditional type is refused', taking('string extends number ? 1 : 2'), [
  '2:53',
  'only a type checker can evaluate a conditional type',
  "check that 'npx tsc --noEmit' can resolve the imports of the definition, or write the resulting type",
]);
refused('a function is refused', taking('() => void'), [
  '2:53',
  'functions are not supported',
  'send data, and call the function on the client or the server',
]);
refused('a lone undefined is refused', taking('undefined'), [
  '2:53',
  "type 'undefined' on its own is not supported",
  "make the property optional: 'name?: T'",
]);
refused('never is refused', taking('never'), ['2:53', "type 'never' is not supported", 'remove it']);
refused('symbol is refused', taking('symbol'), ['2:53', "type 'symbol' is not supported", 'use string']);
refused('a tuple with a rest element that is not last is refused', taking('[...string[], number]'), [
  '2:54',
  'a rest element must be last in a tuple',
  'move it to the end',
]);
refused('a rest element of something else than an array is refused', taking('[string, ...Set<string>]'), [
  '2:65',
  'a rest element must be an array',
  "write '...T[]'",
]);
refused('an index signature with number keys is refused', taking('{ [key: number]: string }'), [
  '2:55',
  'only one index signature, with string keys, is supported',
  'use Record<string, T>, or Map<K, T> for other keys',
]);
refused('a Record with number keys is refused', taking('Record<number, string>'), [
  '2:53',
  "the keys of a 'Record' must be string or string literals",
  'use Map<K, T> for other keys',
]);
refused('a Record with a field that every object has is refused', taking("Record<'a' | 'toString', string>"), [
  '2:53',
  "property name 'toString' is not supported: every object already has it",
  'choose another name',
]);
refused('a Map without type arguments is refused', taking('Map'), [
  '2:53',
  "'Map' requires type arguments",
  'write Map<K, V>',
]);
refused('a Set without type arguments is refused', taking('Set'), [
  '2:53',
  "'Set' requires type arguments",
  'write Set<T>',
]);
refused('an Array without type arguments is refused', taking('Array'), [
  '2:53',
  "'Array' requires type arguments",
  'write Array<T>',
]);
refused('unique symbol is refused', taking('unique symbol'), ['2:53', "type 'symbol' is not supported", 'use string']);
refused('ReturnType is refused', taking('ReturnType<() => string>'), [
  '2:53',
  "only a type checker can evaluate 'ReturnType'",
  "check that 'npx tsc --noEmit' can resolve the imports of the definition, or write the resulting type",
]);
refused('a constructor type is refused', taking('new () => string'), [
  '2:53',
  'constructors are not supported',
  'send data, and call the constructor on the client or the server',
]);
refused('a call signature is refused', taking('{ (): string }'), [
  '2:55',
  'methods are only supported in services',
  'send data, and call the function on the client or the server; Omit can leave it out',
]);
refused('a field that is a function is refused', taking('{ f: () => void }'), [
  '2:58',
  'functions are not supported',
  'send data, and call the function on the client or the server',
]);
refused('this is refused', taking('{ self: this }'), [
  '2:61',
  "type 'this' is not supported",
  'use the name of the interface',
]);
refused('void inside a message is refused', taking('void[]'), [
  '2:53',
  "type 'void' is only allowed in Promise<void>",
  'use null, or make the property optional',
]);
refused('a list of undefined is refused', taking('undefined[]'), [
  '2:53',
  "type 'undefined' on its own is not supported",
  "make the property optional: 'name?: T'",
]);
refused('a class of the platform is refused', taking('Error'), [
  '2:53',
  "type 'Error' is not supported",
  'declare an interface with the properties to send, or use the error type of the service',
]);
refused('a regular expression is refused', taking('RegExp'), [
  '2:53',
  "type 'RegExp' is not supported",
  'send its source as a string',
]);
refused('Function is refused', taking('Function'), [
  '2:53',
  "type 'Function' is not supported",
  'send data, and call the function on the client or the server',
]);
refused('a wrapper object is refused', taking('String'), ['2:53', "type 'String' is not supported", 'use string']);
refused('an ArrayBuffer is refused', taking('ArrayBuffer'), [
  '2:53',
  "type 'ArrayBuffer' is not supported",
  'use Uint8Array',
]);
refused(
  'a library type that is not imported is refused with the import',
  "import type { Service } from 'rpcnet';\nexport interface TestService extends Service { m(p: int32): Promise<void> }\n",
  ['2:53', "cannot find name 'int32'", "write 'import type { int32 } from 'rpcnet''"],
);
refused('a literal with half a surrogate pair is refused', taking("'\\ud800'"), [
  '2:53',
  'this string is not valid Unicode: it has half of a surrogate pair',
  'write the whole character',
]);
refused('a number literal beyond all numbers is refused', taking('1e999'), [
  '2:53',
  'this number is too large',
  'write a bigint, such as 10n',
]);
refused('Service is refused as a value', taking('Service'), [
  '2:53',
  "'Service' is not a type of values",
  "write it after 'extends', in the interface of a service",
]);
refused('a type named like a member of every object is not found', taking('constructor'), [
  '2:53',
  "cannot find name 'constructor'",
  'declare it, or import it',
]);
refused('a property that is not there is refused as an index', taking("{ a: string }['b']"), [
  '2:53',
  "property 'b' does not exist on this type",
  'check the spelling; for a type that may be absent, use NonNullable<T>',
]);
refused('a property whose type is its own is refused', taking('A', "export interface A { a: A['a'] }"), [
  '3:25',
  'this type circularly references itself',
  'declare the type of the property by name',
]);
refused('an intersection without values is refused', taking('string & number'), [
  '2:53',
  'no value has all of these types',
  'remove one of them',
]);
refused('a literal with bytes that are not UTF-8 is refused', taking("'caf\ufffd'"), [
  '2:53',
  'this text has bytes that are not UTF-8, perhaps Windows-1252',
  'save the file as UTF-8',
]);
