// What the gateway needs to know about methods that take or return files.
import { RpcError } from '../errors/rpc-error.ts';
import { type LayoutType, type LayoutTypes, layoutText, readLayoutType, resolveReference } from '../layout/layout.ts';
import type { UploadMessage } from '../rpc/streams/upload.ts';
import { layoutTypes } from '../wire/dynamic/dynamic-method.ts';
import { readQuery } from '../wire/dynamic/read-fields.ts';
import type { AnyMethod, MethodLayout } from '../wire/method.ts';
import { MAX_DEPTH } from '../wire/values/containers.ts';
import type { CheckedRequest, JsonMethod } from './json-method.ts';

type Field = readonly [name: string, value: string];

/** Reads the parameters that stand before a stream of bytes. A method with only the stream has none. */
export class UploadMethod<TRequest, TResponse> {
  readonly #json: JsonMethod<TRequest, TResponse>;
  readonly #types: LayoutTypes;
  readonly #parameters: LayoutType | undefined;

  /** @throws RpcError `INVALID_ARGUMENT` if the stream has other items than bytes */
  constructor({ name, upload }: AnyMethod, json: JsonMethod<TRequest, TResponse>) {
    this.#json = json;
    this.#types = layoutTypes(json.layout);
    const message = bareType(readLayoutType(json.layout.request), this.#types);
    this.#parameters = upload && fieldOf(message, '$parameters', this.#types);
    if (!mayBeBytes(upload ? fieldOf(message, '$item', this.#types) : message))
      throw new RpcError(
        'INVALID_ARGUMENT',
        `${name} takes a stream, which browsers can only send as a file: make it a stream of Uint8Array, or add a method that takes one request`,
      );
  }

  /** @throws RpcError `INVALID_ARGUMENT` naming the field, with which `received` can reject too */
  toParameters(query: Iterable<Field>, form: readonly Field[]): CheckedRequest<unknown> {
    const layout: MethodLayout = { ...this.#json.layout, request: this.#parameters ? layoutText(this.#parameters) : '{}' };
    const json = readQuery([...query, ...form.flatMap((field) => this.#fromControl(field))], layout);
    if (this.#parameters === undefined) return { request: json, received: json, memoryBytes: 0 };
    try {
      const { request, received, memoryBytes } = this.#json.toRequest({ $parameters: json });
      const checked = Promise.resolve(received).then(parametersIn, refuse);
      // The request may be refused for another reason before anything awaits it.
      checked.catch(() => undefined);
      return { request: parametersIn(request), received: checked, memoryBytes };
    } catch (error) {
      return refuse(error);
    }
  }

  /** An HTML form sends an input that was left empty as empty text, and a ticked checkbox as `on`. */
  #fromControl([name, value]: Field): Field[] {
    let type = this.#parameters;
    for (const step of name.replaceAll(']', '').split(/[.[]/u, MAX_DEPTH)) type = this.#withoutNull(fieldOf(type, step, this.#types));
    const scalar = type?.kind === 'scalar' ? type.name : undefined;
    if (scalar === 'boolean' && value === 'on') return [[name, 'true']];
    const isText = scalar === 'string' || (type?.kind === 'literals' && type.values.includes(''));
    return value === '' && (scalar !== undefined || type?.kind === 'literals') && scalar !== 'any' && !isText ? [] : [[name, value]];
  }

  #withoutNull(type: LayoutType | undefined): LayoutType | undefined {
    const isWrapped = type?.kind === 'composite' && (type.name === 'nullable' || type.name === 'undefinable');
    return isWrapped ? this.#withoutNull(bareType(type.parts[0] as LayoutType, this.#types)) : type;
  }
}

/** Whether the response of a method, or each item of it, can be part of a file. */
export function returnsBytes(layout: MethodLayout): boolean {
  return layout.response !== undefined && mayBeBytes(bareType(readLayoutType(layout.response), layoutTypes(layout)));
}

/** A schema such as `z.instanceof(Uint8Array)` has no description, and counts as `any`. */
function mayBeBytes(type: LayoutType | undefined): boolean {
  return type?.kind === 'scalar' && (type.name === 'bytes' || type.name === 'any');
}

function fieldOf(type: LayoutType | undefined, name: string, types: LayoutTypes): LayoutType | undefined {
  const field = type?.kind === 'struct' ? type.fields.find((one) => one.name === name) : undefined;
  return field && bareType(field.type, types);
}

/** The layout of a `defineService` method is `any`, with a description in it. */
function bareType(type: LayoutType, types: LayoutTypes): LayoutType | undefined {
  return resolveReference(type.kind === 'composite' && type.name === 'any' ? (type.parts[0] ?? type) : type, types);
}

function parametersIn(message: unknown): unknown {
  return (message as UploadMessage<unknown, unknown>).$parameters;
}

/** Clients over HTTP know nothing of the message around the parameters. */
function refuse(thrown: unknown): never {
  const { code, message } = RpcError.from(thrown);
  throw new RpcError(code, message.replace(/\.\$parameters|\["\$parameters"\]/gu, ''));
}
