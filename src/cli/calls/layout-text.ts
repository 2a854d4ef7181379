import { layoutTypes } from '../../codecs/json/dynamic-method.ts';
import type { LayoutField, LayoutType, LayoutTypes } from '../../codecs/layout/layout.ts';
import { layoutLiteralText, layoutText, readLayoutType, resolveReference } from '../../codecs/layout/layout.ts';
import type { MethodKind, MethodLayout } from '../../codecs/layout/method.ts';

/** The types of a method as TypeScript text. */
export interface MethodText {
  readonly request: string;
  readonly response: string;
  readonly error?: string;
}

/**
 * Formats a method's layout (the schema of its types on the wire) as TypeScript types. A raw method
 * has no layout, and takes and returns bytes.
 */
export function methodText(layout: MethodLayout | undefined): MethodText {
  if (layout === undefined) return { request: 'Uint8Array', response: 'Uint8Array' };
  const types = layoutTypes(layout);
  const schemaText = (schema: string): string =>
    typeText(readLayoutType(schema), { types, enclosingTypes: [], expanded: { count: 0, characters: 0 } });
  const { request, response, error } = layout;
  return {
    request: schemaText(request),
    response: response === undefined ? 'void' : schemaText(response),
    ...(error === undefined ? {} : { error: schemaText(error) }),
  };
}

/**
 * Formats a method's signature as in a definition file: `Chat.say({ text: string }):
 * Stream<string>`.
 */
export function signatureText(name: string, kind: MethodKind, { request, response }: MethodText): string {
  const isStreamOfRequests = kind === 'clientStreaming' || kind === 'bidirectional';
  const isStreamOfResponses = kind === 'serverStreaming' || kind === 'bidirectional';
  const parameters = isStreamOfRequests ? `Stream<${request}>` : request === '{}' ? '' : request;
  return `${name}(${parameters}): ${isStreamOfResponses ? `Stream<${response}>` : response}`;
}

interface TypeTextContext {
  readonly types: LayoutTypes;
  /** The names of the enclosing types that are being expanded. Used to stop at a recursive type. */
  readonly enclosingTypes: readonly string[];
  /**
   * How many type references have been expanded so far, and their total length. Both are limited,
   * because a server could send very long types, or a chain in which each type refers twice to the
   * next, so that the text grows exponentially.
   */
  readonly expanded: { count: number; characters: number };
}

function typeText(type: LayoutType, context: TypeTextContext): string {
  switch (type.kind) {
    case 'reference': {
      const resolvedType = resolveReference(type, context.types);
      if (
        resolvedType === undefined ||
        context.enclosingTypes.includes(type.name) ||
        ++context.expanded.count > MAX_TYPE_EXPANSIONS
      )
        return '…';
      if (context.expanded.characters > MAX_EXPANDED_CHARACTERS) return '…';
      context.expanded.characters += layoutText(resolvedType).length;
      return typeText(resolvedType, { ...context, enclosingTypes: [...context.enclosingTypes, type.name] });
    }
    case 'scalar':
      return SCALAR_TYPE_NAMES[type.name] ?? type.name;
    case 'literals':
      return type.values.map(layoutLiteralText).join(' | ');
    case 'struct':
      return fieldsText(type.fields, context);
    case 'union':
      return type.variants
        .map(({ tag, fields }) => {
          const discriminant: LayoutField = {
            name:
              type.discriminant.length > MAX_DISCRIMINANT_LENGTH
                ? `${type.discriminant.slice(0, MAX_DISCRIMINANT_LENGTH)}…`
                : type.discriminant,
            type: { kind: 'literals', values: [tag] },
            optional: false,
            isReserved: false,
          };
          return fieldsText([discriminant, ...fields], context);
        })
        .join(' | ');
    case 'composite':
      return compositeText(
        type.name,
        type.parts.map((part) => typeText(part, context)),
      );
  }
}

function fieldsText(fields: readonly LayoutField[], context: TypeTextContext): string {
  const fieldTexts = fields
    .filter(({ isReserved }) => !isReserved)
    .map(
      ({ name, optional, type }) =>
        `${/^[\w$]+$/u.test(name) ? name : JSON.stringify(name)}${optional ? '?' : ''}: ${typeText(type, context)}`,
    );
  return fieldTexts.length === 0 ? '{}' : `{ ${fieldTexts.join(', ')} }`;
}

function compositeText(name: string, parts: readonly string[]): string {
  const [first = '…', second = '…'] = parts;
  switch (name) {
    case 'list':
      return / [|] /u.test(first) ? `(${first})[]` : `${first}[]`;
    case 'set':
      return `Set<${first}>`;
    case 'map':
      return `Map<${first}, ${second}>`;
    case 'record':
      return `Record<string, ${first}>`;
    case 'nullable':
      return `${first} | null`;
    case 'undefinable':
      return `${first} | undefined`;
    case 'any':
      return first;
    case 'choice':
    case 'anyOf':
      return parts.join(' | ') || 'never';
    case 'open':
      return `${first} & Record<string, ${second}>`;
    case 'tuple':
      return `[${parts.join(', ')}]`;
    case 'optional':
      return `${first}?`;
    case 'rest':
      return `...${first}[]`;
    default:
      return `${name}<${parts.join(', ')}>`;
  }
}

/**
 * The longest name of a union's discriminant that is printed in full. The name is repeated for each
 * variant.
 */
const MAX_DISCRIMINANT_LENGTH = 100;
const MAX_TYPE_EXPANSIONS = 1_000;
const MAX_EXPANDED_CHARACTERS = 65_536;

const SCALAR_TYPE_NAMES: Readonly<Record<string, string>> = { bytes: 'Uint8Array', date: 'Date', json: 'Json' };
