import { type ShapeBody, type TypeModel, unwrapAlias } from '../model/model.ts';
import { literalText, propertyKey, quote } from '../model/type-text.ts';
import type { FileWriter } from './file-writer.ts';

/**
 * Emits `errors.ts`: functions that create the service's typed errors, and a type guard that
 * recognizes those errors.
 */
export function emitErrors(file: FileWriter, error: TypeModel): void {
  const { stem, prefix, service } = file.names;
  const { name } = service;
  const errorTypeText = file.typeText(error);
  const bareType = unwrapAlias(error);
  const body = bareType.kind === 'shape' ? bareType.shape.body : undefined;
  if (body?.kind === 'union') {
    emitFactories(file, body, errorTypeText);
  } else {
    file.doc([`Creates a typed error of ${name}. Handlers throw it.`]);
    const signature = `details: ${errorTypeText}, options?: ${file.optionsType('TypedErrorOptions')}`;
    file.block(
      `export function ${prefix}Error(${signature}): ${file.runtimeType('TypedError')}<${errorTypeText}> {`,
      () => file.line(`return ${file.call('createTypedError', quote(`${name} failed`), 'details', 'options')};`),
    );
  }
  file.line();
  file.doc([`Whether an error is a typed error of ${name}. If it is, \`details\` says what happened.`]);
  const result = `error is ${file.runtimeType('RpcError')} & { readonly details: ${errorTypeText} }`;
  file.block(`export function is${stem}Error(error: unknown): ${result} {`, () => {
    const codec = `${file.sibling(`${prefix}ErrorCodec`, 'codec')} as ${file.runtimeType('Codec')}<unknown>`;
    file.line(`return ${file.call('hasDetails', 'error', codec)};`);
  });
}

/** Emits an error factory for each member of a union, named after the member's tag. */
function emitFactories(
  file: FileWriter,
  { discriminant, variants }: Extract<ShapeBody, { kind: 'union' }>,
  type: string,
): void {
  const { prefix, service } = file.names;
  const keys = factoryKeys(variants.map(({ tag }) => String(tag)));
  const options = `options?: ${file.optionsType('TypedErrorOptions')}`;
  file.doc([`Creates the typed errors of ${service.name}. Handlers throw them.`]);
  const emitSignatures = (): void => {
    variants.forEach(({ tag, fields }, index) => {
      const isOptional = fields.every((field) => field.optional);
      const variantTypeText = `Extract<${type}, { ${propertyKey(discriminant)}: ${literalText(tag)} }>`;
      const fieldsText = (): string =>
        service.isUntyped === true ? `Omit<${variantTypeText}, ${quote(discriminant)}>` : file.structText(fields);
      const parameters = fields.length === 0 ? options : `fields${isOptional ? '?' : ''}: ${fieldsText()}, ${options}`;
      file.line(`readonly ${keys[index]}: (${parameters}) => ${file.runtimeType('TypedError')}<${variantTypeText}>;`);
    });
  };
  const emitFactoryEntries = (): void => {
    variants.forEach(({ tag, fields }, index) => {
      const [fieldsParameter, fieldsSpread] = fields.length === 0 ? ['', ''] : ['fields, ', '...fields, '];
      const detailsText = `{ ${fieldsSpread}${propertyKey(discriminant)}: ${literalText(tag)} }${service.isUntyped === true ? ` as ${file.runtimeType('Untyped')}` : ''}`;
      const error = file.call('createTypedError', quote(`${service.name} failed: ${tag}`), detailsText, 'options');
      file.line(`${keys[index]}: (${fieldsParameter}options) => ${error},`);
    });
  };
  file.branches(
    [
      [`export const ${prefix}Error: {`, emitSignatures],
      ['= {', emitFactoryEntries],
    ],
    '};',
  );
}

/**
 * Returns the property names of the factories: the tags in camel case, such as `emptyName` for
 * `EMPTY_NAME`. If two names would clash, all tags are used unchanged.
 */
function factoryKeys(tags: readonly string[]): readonly string[] {
  const names = tags.map(toCamelCase);
  // In an object literal, a plain `__proto__` key would set the prototype, so it is written as a
  // computed key.
  return (new Set(names).size === tags.length ? names : tags).map((name) =>
    name === '__proto__' ? "['__proto__']" : propertyKey(name),
  );
}

function toCamelCase(tag: string): string {
  const words = tag.split(/[^A-Za-z0-9]+/u).filter((word) => word !== '');
  const normalizedWords = words.map((word) => (word === word.toUpperCase() ? word.toLowerCase() : word));
  const joinedWords = normalizedWords
    .map((word, index) => word.slice(0, 1)[index === 0 ? 'toLowerCase' : 'toUpperCase']() + word.slice(1))
    .join('');
  return joinedWords === '' ? tag : joinedWords;
}
