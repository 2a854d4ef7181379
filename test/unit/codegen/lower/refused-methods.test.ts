import { HEAD, refused, taking } from '../../../support/refused.ts';

refused(
  'two services for one folder are refused',
  `${HEAD}export interface A extends Service { m(): Promise<void> }\nexport interface AService extends Service { m(): Promise<void> }\n`,
  ['3:18', "AService and A would both be written to the folder 'a'", 'rename one of them'],
);
refused(
  'a type with the name of a generated class is refused',
  taking('TestClient', 'export interface TestClient { x: number }'),
  [
    '3:18',
    "type name 'TestClient' is reserved for the generated code of TestService",
    'rename the type, or import it under another name',
  ],
);
refused(
  'an error that is no object is refused',
  `${HEAD}export interface TestService extends Service<E> { m(): Promise<void> }\nexport type E = 'a' | 'b';`,
  [
    '2:46',
    'the error type of a service must be a named object type or a union of objects',
    "declare it: 'export type NameError = …'",
  ],
);
refused(
  'an inline error type is refused',
  `${HEAD}export interface TestService extends Service<{ reason: string }> { m(): Promise<void> }\n`,
  [
    '2:46',
    'the error type of a service must be a named object type or a union of objects',
    "declare it: 'export type NameError = …'",
  ],
);
refused(
  'a timeout beyond the longest timer is refused',
  `${HEAD}export interface TestService extends Service {\n  /** @timeout 1000h */\n  m(): Promise<void>;\n}\n`,
  [
    '3:7',
    "invalid timeout '1000h'",
    "write it like '@timeout 500ms', '2s', '1m' or '1h', at most 24 days; '0s' means no timeout",
  ],
);
for (const [doc, column, tag] of [
  ['This is not @idempotent', 19, 'idempotent'],
  ['@idempotent false', 7, 'idempotent'],
  ['@deprecated it was never @safe', 32, 'safe'],
  ['Do not add @retry 5', 18, 'retry'],
  ['It is **un** @safe', 20, 'safe'],
  ['None, e.g. @retry 3 would charge twice', 18, 'retry'],
  ['@timeout 5s as it is hardly @safe', 35, 'safe'],
  ['Unlike `a. @safe @b`', 18, 'safe'],
  ['Unlike `src/** @safe @b`', 22, 'safe'],
] as const)
  refused(
    `'${doc}' is refused`,
    `${HEAD}export interface TestService extends Service {\n  /** ${doc} */\n  m(): Promise<void>;\n}\n`,
    [
      `3:${column}`,
      `'@${tag}' is part of a sentence or of code`,
      'if you mean the tag, put it alone on a line; if you only mention it, put backticks right around it',
    ],
  );
refused(
  'a tag is refused where a sentence wraps',
  `${HEAD}export interface TestService extends Service {\n  /** It isn't\n   * @safe to call twice. */\n  m(): Promise<void>;\n}\n`,
  [
    '4:6',
    "'@safe' is part of a sentence or of code",
    'if you mean the tag, put it alone on a line; if you only mention it, put backticks right around it',
  ],
);
for (const retry of ['@retry', '@retry 1', '@retry 10'])
  refused(
    `'${retry}' is refused`,
    `${HEAD}export interface TestService extends Service {\n  /** ${retry} */\n  m(): Promise<void>;\n}\n`,
    ['3:7', "'@retry' needs a number of attempts from 2 to 5", "write it like '@retry 5'"],
  );
refused(
  'a timeout of two parts is refused',
  `${HEAD}export interface TestService extends Service {\n  /** @timeout 1m 30s */\n  m(): Promise<void>;\n}\n`,
  [
    '3:7',
    "invalid timeout '1m 30s'",
    "write it like '@timeout 500ms', '2s', '1m' or '1h', at most 24 days; '0s' means no timeout",
  ],
);
refused(
  'a timeout that cannot be read is refused',
  `${HEAD}export interface TestService extends Service {\n  /** @timeout soon */\n  m(): Promise<void>;\n}\n`,
  [
    '3:7',
    "invalid timeout 'soon'",
    "write it like '@timeout 500ms', '2s', '1m' or '1h', at most 24 days; '0s' means no timeout",
  ],
);
refused(
  'an optional stream is refused',
  `${HEAD}export interface TestService extends Service { m(a?: Stream<string>): Promise<void> }\n`,
  ['2:50', 'a stream cannot be optional', "remove the '?': a stream may be empty"],
);
refused(
  'a stream before another parameter is refused',
  `${HEAD}export interface TestService extends Service { m(a: Stream<string>, b: string): Promise<void> }\n`,
  ['2:50', 'a stream must be the last parameter', 'move it to the end; a method takes one stream at most'],
);
refused(
  'a required parameter after an optional one is refused',
  `${HEAD}export interface TestService extends Service { m(a?: string, b: string): Promise<void> }\n`,
  ['2:62', 'a required parameter cannot follow an optional parameter', 'fix the syntax error'],
);
refused(
  'an optional parameter with a name that every object has is refused',
  `${HEAD}export interface TestService extends Service { m(constructor?: string): Promise<void> }\n`,
  ['2:50', "an optional parameter cannot be named 'constructor': every object already has it", 'choose another name'],
);
refused(
  'a rest parameter is refused',
  `${HEAD}export interface TestService extends Service { m(...a: string[]): Promise<void> }\n`,
  ['2:50', 'rest, destructured and untyped parameters are not supported', "write 'name: T'"],
);
refused(
  'a parameter without a type is refused',
  `${HEAD}export interface TestService extends Service { m(a): Promise<void> }\n`,
  ['2:50', 'rest, destructured and untyped parameters are not supported', "write 'name: T'"],
);
refused('a method without a return type is refused', `${HEAD}export interface TestService extends Service { m() }\n`, [
  '2:48',
  'a method must return Promise<T> or Stream<T>',
  'write Promise<void> if there is no result',
]);
refused(
  'a method that returns no promise is refused',
  `${HEAD}export interface TestService extends Service { m(): string }\n`,
  ['2:53', 'a method must return Promise<T> or Stream<T>', 'write Promise<void> if there is no result'],
);
refused(
  'a method named constructor is refused',
  `${HEAD}export interface TestService extends Service { constructor(): Promise<void> }\n`,
  [
    '2:48',
    "method name 'constructor' is reserved for generated clients",
    "rename it, for example to 'constructorTask'",
  ],
);
refused(
  'a method named then is refused',
  `${HEAD}export interface TestService extends Service { then(): Promise<void> }\n`,
  ['2:48', "method name 'then' is reserved for generated clients", "rename it, for example to 'thenTask'"],
);
refused(
  'a method named close is refused',
  `${HEAD}export interface TestService extends Service { close(): Promise<void> }\n`,
  ['2:48', "method name 'close' is reserved for generated clients", "rename it, for example to 'closeTask'"],
);
refused(
  'a generic method is refused',
  `${HEAD}export interface TestService extends Service { m<T>(): Promise<void> }\n`,
  ['2:49', 'a method cannot be generic', 'use specific types'],
);
refused(
  'an optional method is refused',
  `${HEAD}export interface TestService extends Service { m?(): Promise<void> }\n`,
  ['2:48', 'a method cannot be optional', "remove the '?'"],
);
refused(
  'a property in a service is refused',
  `${HEAD}export interface TestService extends Service { m: () => Promise<void> }\n`,
  ['2:48', 'a service can only have methods', "write it as a method: 'name(parameter: T): Promise<R>'"],
);
refused(
  'a service that extends more than Service is refused',
  `${HEAD}export interface TestService extends Service, Other { m(): Promise<void> }\n`,
  ['2:18', "a service can only extend 'Service'", 'copy the methods into this interface'],
);
refused('a service without methods is refused', `${HEAD}export interface TestService extends Service {}\n`, [
  '2:18',
  "'TestService' has no methods",
  "add one, for example 'ping(): Promise<void>'",
]);
refused('a file without a service is refused', 'export interface A { x: number }\n', [
  '1:1',
  'this file has no service',
  "write 'export interface NameService extends Service { … }'; if the file is only for types, remove '.rpc' from its name",
]);
refused(
  'a generic method is refused once, not for each use of its parameter',
  `${HEAD}export interface TestService extends Service { m<T>(a: T): Promise<T[]> }\n`,
  ['2:49', 'a method cannot be generic', 'use specific types'],
);
refused(
  'a generic service is refused',
  `${HEAD}export interface TestService<T> extends Service { m(): Promise<void> }\n`,
  ['2:29', 'a service cannot be generic', 'use specific types'],
);
refused(
  'two error types are refused',
  `${HEAD}export interface TestService extends Service<E, E> { m(): Promise<void> }\nexport interface E { x: string }`,
  ['2:38', "'Service' takes one type argument, the error type", 'remove the others'],
);
refused(
  'a getter in a service is refused',
  `${HEAD}export interface TestService extends Service { get m(): Promise<void> }\n`,
  [
    '2:52',
    'getters, setters and computed or quoted method names are not supported',
    "write 'name(parameter: T): Promise<R>'",
  ],
);
refused(
  'a destructured parameter is refused',
  `${HEAD}export interface TestService extends Service { m({ a }: { a: string }): Promise<void> }\n`,
  ['2:50', 'rest, destructured and untyped parameters are not supported', "write 'name: T'"],
);
refused(
  'an interface that extends a service is refused',
  `${HEAD}export interface TestService extends Service { m(): Promise<void> }\nexport interface MoreService extends TestService { n(): Promise<void> }\n`,
  [
    '3:38',
    "'MoreService' extends the service 'TestService': services cannot extend each other",
    "write 'extends Service' and copy the methods",
  ],
);
