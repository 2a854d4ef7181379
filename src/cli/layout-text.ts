import { layoutTypes } from '../rpc/wire/dynamic/dynamic-method.ts';
import type { MethodKind, MethodLayout } from '../rpc/wire/method.ts';
import type { LayoutField, LayoutType, LayoutTypes } from '../rpc/wire/type-layout/layout.ts';
import { layoutLiteralText, layoutText, readLayoutType, resolveReference } from '../rpc/wire/type-layout/layout.ts';

/** The types of a method as TypeScript text. */
export interface MethodText {
  readonly request: string;
  readonly response: string;
  readonly error?: string;
}

/** Describes what a method takes and returns; without a layout that is bytes. */
export function methodText(layout: MethodLayout | undefined): MethodText {
  if (layout === undefined) return { request: 'Uint8Array', response: 'Uint8Array' };
  const types = layoutTypes(layout);
  const text = (schema: string): string =>
    typeText(readLayoutType(schema), { types, within: [], followed: { count: 0, characters: 0 } });
  const { request, response, error } = layout;
  return {
    request: text(request),
    response: response === undefined ? 'void' : text(response),
    ...(error === undefined ? {} : { error: text(error) }),
  };
}

/** One line, as in a definition: `Chat.say({ text: string }): Stream<string>`. */
export function signatureText(name: string, kind: MethodKind, { request, response }: MethodText): string {
  const isStreamOfRequests = kind === 'clientStreaming' || kind === 'bidirectional';
  const isStreamOfResponses = kind === 'serverStreaming' || kind === 'bidirectional';
  const taken = isStreamOfRequests ? `Stream<${request}>` : request === '{}' ? '' : request;
  return `${name}(${taken}): ${isStreamOfResponses ? `Stream<${response}>` : response}`;
}

interface TextContext {
  readonly types: LayoutTypes;
  /** The names of the types that this one is in: a type that contains itself is not repeated. */
  readonly within: readonly string[];
  /** References that were spelled out: each could have two of the next, or be very long. */
  readonly followed: { count: number; characters: number };
}

function typeText(type: LayoutType, context: TextContext): string {
  switch (type.kind) {
    case 'reference': {
      const found = resolveReference(type, context.types);
      if (found === undefined || context.within.includes(type.name) || ++context.followed.count > MAX_FOLLOWED)
        return '…';
      if (context.followed.characters > MAX_FOLLOWED_CHARACTERS) return '…';
      context.followed.characters += layoutText(found).length;
      return typeText(found, { ...context, within: [...context.within, type.name] });
    }
    case 'scalar':
      return SCALARS[type.name] ?? type.name;
    case 'literals':
      return type.values.map(layoutLiteralText).join(' | ');
    case 'struct':
      return fieldsText(type.fields, context);
    case 'union':
      return type.variants
        .map(({ tag, fields }) => {
          const discriminant: LayoutField = {
            name:
              type.discriminant.length > MAX_REPEATED
                ? `${type.discriminant.slice(0, MAX_REPEATED)}…`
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

function fieldsText(fields: readonly LayoutField[], context: TextContext): string {
  const shown = fields
    .filter(({ isReserved }) => !isReserved)
    .map(
      ({ name, optional, type }) =>
        `${/^[\w$]+$/u.test(name) ? name : JSON.stringify(name)}${optional ? '?' : ''}: ${typeText(type, context)}`,
    );
  return shown.length === 0 ? '{}' : `{ ${shown.join(', ')} }`;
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

/** The name of a discriminant is repeated for each variant. */
const MAX_REPEATED = 100;
const MAX_FOLLOWED = 1_000;
const MAX_FOLLOWED_CHARACTERS = 65_536;

const SCALARS: Readonly<Record<string, string>> = { bytes: 'Uint8Array', date: 'Date', json: 'Json' };
