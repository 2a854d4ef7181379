// What the gateway needs to know about methods that take or return files.
import { RpcError } from '../../base/errors/rpc-error.ts';
import type { UploadMessage } from '../../rpc/streams/upload.ts';
import { layoutTypes } from '../../rpc/wire/dynamic/dynamic-method.ts';
import { readForm, readQuery } from '../../rpc/wire/dynamic/read-fields.ts';
import type { AnyMethod, MethodLayout } from '../../rpc/wire/method.ts';
import {
  type LayoutType,
  type LayoutTypes,
  layoutText,
  readLayoutType,
  resolveReference,
} from '../../rpc/wire/type-layout/layout.ts';
import type { CheckedRequest, JsonMethod } from './json-method.ts';

type Field = readonly [name: string, value: string];

/**
 * Reads the parameters that stand before a stream of bytes. A method with only the stream has none.
 */
export class UploadMethod<TRequest, TResponse> {
  readonly #json: JsonMethod<TRequest, TResponse>;
  readonly #parameters: LayoutType | undefined;

  /** @throws RpcError `INVALID_ARGUMENT` if the stream has other items than bytes */
  constructor({ name, upload }: AnyMethod, json: JsonMethod<TRequest, TResponse>) {
    this.#json = json;
    const types = layoutTypes(json.layout);
    const message = bareType(readLayoutType(json.layout.request), types);
    this.#parameters = upload && fieldOf(message, '$parameters', types);
    if (!mayBeBytes(upload ? fieldOf(message, '$item', types) : message))
      throw new RpcError(
        'INVALID_ARGUMENT',
        `${name} takes a stream, which browsers can only send as a file: make it a stream of Uint8Array, or add a method that takes one request`,
      );
  }

  /** @throws RpcError `INVALID_ARGUMENT` naming the field, with which `received` can reject too */
  toParameters(query: Iterable<Field>, form: readonly Field[] | undefined): CheckedRequest<unknown> {
    const layout: MethodLayout = {
      ...this.#json.layout,
      request: this.#parameters ? layoutText(this.#parameters) : '{}',
    };
    const json = form === undefined ? readQuery(query, layout) : readForm(query, form, layout);
    if (this.#parameters === undefined) return { request: json, received: json, memoryBytes: 0 };
    try {
      const { request, received, memoryBytes } = this.#json.toRequest({ $parameters: json });
      const checked = Promise.resolve(received).then(parametersIn, (error) => refuse(error, form));
      // The request may be refused for another reason before anything awaits it.
      checked.catch(() => undefined);
      return { request: parametersIn(request), received: checked, memoryBytes };
    } catch (error) {
      return refuse(error, form);
    }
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
function refuse(thrown: unknown, form: readonly Field[] | undefined): never {
  const { code, message } = RpcError.from(thrown);
  // What follows the file has not been read yet. Each schema library has its own word for an absent
  // field.
  const advice =
    form !== undefined && /undefined|missing|required/iu.test(message) ? '. In a form, fields go before the file' : '';
  throw new RpcError(code, message.replace(/\.\$parameters|\["\$parameters"\]/gu, '') + advice);
}
