import { refused, taking } from '../../../support/refused.ts';

refused(
  'a generic type without its argument is refused where it is used',
  taking('Page', 'export interface Page<T> { items: T[] }'),
  ['2:53', "'Page' requires a type argument for 'T'", "write Page<…>, or give 'T' a default"],
);
refused(
  'a type argument for a type that takes none is refused',
  taking('A<string>', 'export interface A { x: number }'),
  ['2:53', "type 'A' is not generic", 'remove the extra type arguments'],
);
refused(
  'too many type arguments are refused',
  taking('Page<string, number>', 'export interface Page<T> { items: T[] }'),
  ['2:53', "'Page' takes one type argument, got 2", 'remove the extra type arguments'],
);
refused(
  'a generic type that grows with every use is refused',
  taking('A<string>', 'export interface A<T> { value: T; next?: A<T[]> }'),
  [
    '3:42',
    "'A' references itself with ever larger type arguments",
    'use the same type arguments as in its declaration',
  ],
);
refused(
  'a generic type that grows through an inline object is refused',
  taking('A<string>', 'export interface A<T> { value: T; next?: A<{ inner: T }> }'),
  [
    '3:42',
    "'A' references itself with ever larger type arguments",
    'use the same type arguments as in its declaration',
  ],
);
refused(
  'what cannot travel in a generic type is refused once, however often it is used',
  taking('Page<string>, q: Page<number>', 'export interface Page<T> { items: T[]; bad: symbol }'),
  ['3:45', "type 'symbol' is not supported", 'use string'],
);
refused('a utility type without its arguments is refused', taking('Pick<A>', 'export interface A { x: number }'), [
  '2:53',
  "'Pick' requires two type arguments",
  "write Pick<T, 'a' | 'b'>",
]);
refused('Partial of something else than an object is refused', taking('Partial<string>'), [
  '2:53',
  "'Partial' requires an object type",
  'use the type without Partial',
]);
refused(
  'Pick of a field that is not there is refused',
  taking("Pick<A, 'x' | 'y'>", 'export interface A { x: number }'),
  ['2:53', "property 'y' does not exist on type 'A'", 'check the spelling'],
);
refused('Omit of something else than names is refused', taking('Omit<A, string>', 'export interface A { x: number }'), [
  '2:53',
  "the second type argument of 'Omit' must be property names",
  "write them as string literals: 'a' | 'b'",
]);
refused(
  'Pick from a union of objects is refused',
  taking("Pick<U, 'kind'>", "export type U = { kind: 'a' } | { kind: 'b' };"),
  ['2:53', "'Pick' cannot be applied to a union of objects", 'apply Pick to the members of the union that need it'],
);
refused('NonNullable of null is refused', taking('NonNullable<null>'), [
  '2:53',
  'nothing is left of this type without null',
  'remove it',
]);
refused(
  'an interface that extends a part of itself is refused',
  taking('A', "export interface A extends Pick<A, 'x'> { x: string }"),
  ['3:28', 'an interface can only extend object types, and not itself', 'copy the properties into this interface'],
);
refused('an interface that extends itself is refused', taking('A', 'export interface A extends A { x: string }'), [
  '3:28',
  'an interface can only extend object types, and not itself',
  'copy the properties into this interface',
]);
refused(
  'an interface that extends a union is refused',
  taking('A', "export interface A extends U { x: string }\nexport type U = { kind: 'a' } | { kind: 'b' };"),
  ['3:28', 'an interface can only extend object types, and not itself', 'copy the properties into this interface'],
);
refused(
  'an interface that extends a list is refused',
  taking('A', 'export interface A extends Array<string> { x: string }'),
  ['3:28', 'an interface can only extend object types, and not itself', 'copy the properties into this interface'],
);
refused(
  'an interface that extends a class of the platform is refused',
  taking('A', 'export interface A extends Error { x: string }'),
  [
    '3:28',
    "type 'Error' is not supported",
    'declare an interface with the properties to send, or use the error type of the service',
  ],
);
refused('an intersection with two types for one field is refused', taking('{ a: string } & { a: number }'), [
  '2:53',
  "property 'a' has conflicting types in this intersection",
  'use the same type in both, or remove it from one with Omit',
]);
refused(
  'an intersection that is made from itself is refused',
  taking('A', 'export interface A extends B { x: string }\nexport type B = Partial<A> & { y: string };'),
  ['4:17', "'A' circularly references itself", 'write the properties out'],
);
refused(
  'a generic type that doubles and doubles again is refused at once',
  taking('A<string>', 'export interface A<T> { value: T; next?: A<[T, T, { left: T; right: T[] }]> }'),
  ['3:44', 'this type consists of more than 5000 others', 'declare an interface for parts that repeat'],
);
