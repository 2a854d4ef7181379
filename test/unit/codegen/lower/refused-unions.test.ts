import { refused, taking } from '../../../support/refused.ts';

refused('a union that contains itself is refused', taking('U', "export type U = U | 'a';"), [
  '3:13',
  "'U' circularly references itself",
  'put the reference into an array or a property',
]);
