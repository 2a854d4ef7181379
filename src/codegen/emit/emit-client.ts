import { type Field, type MethodModel, uploadOf } from '../model.ts';
import { propertyAccess, propertyKey, quote } from '../type-text.ts';
import { responseType } from './emit-codec.ts';
import type { FileWriter } from './file-writer.ts';
import { LocalNames } from './names.ts';

/** Emits `client.ts`: one typed method for each method of the service, on top of a `Channel`. */
export function emitClient(file: FileWriter): void {
  const { doc, name, methods } = file.names.service;
  const className = `${file.names.stem}Client`;
  file.doc(doc.length > 0 ? doc : [`Calls ${name}.`]);
  file.block(`export class ${className} {`, () => {
    file.line(`readonly #channel: ${file.runtimeType(file.isLegacy ? 'Channel' : 'ClientChannel')};`);
    file.line(`#connection: ${file.runtimeType('Client')} | undefined;`);
    file.line();
    const example = file.isLegacy ? 'a cluster client' : '`workers.channel()`';
    file.doc([
      `@param channel makes the calls, for example a \`Client\` or ${example}. Closing this client leaves it open.`,
    ]);
    file.block(`constructor(channel: ${file.runtimeType('Channel')}) {`, () =>
      file.line(`this.#channel = ${file.isLegacy ? 'channel' : file.call('expectChannel', 'channel')};`),
    );
    file.line();
    file.doc(['Connects to one server. Close the client to close the connection.']);
    file.block(
      `static async connect(address: string, options?: ${file.optionsType('ClientOptions')}): Promise<${className}> {`,
      () => {
        file.line(`const connection = await ${file.runtime('Client')}.connect(address, options);`);
        file.line(`const client = new ${className}(connection);`);
        file.line('client.#connection = connection;');
        file.line('return client;');
      },
    );
    for (const method of methods) {
      file.line();
      emitMethod(file, method);
    }
    file.line();
    file.doc(['Closes the connection that `connect` opened. A channel passed to the constructor stays open.']);
    file.block('async close(): Promise<void> {', () => file.line('await this.#connection?.close();'));
    file.line();
    file.block('async [Symbol.asyncDispose](): Promise<void> {', () => file.line('await this.close();'));
  });
}

function emitMethod(file: FileWriter, method: MethodModel): void {
  const { request, kind, name } = method;
  const locals = new LocalNames([], 'signature');
  const type = responseType(file, method);
  const streams = kind === 'serverStreaming' || kind === 'bidirectional';
  const result = streams ? `AsyncIterableIterator<${type}>` : `Promise<${type}>`;
  const parameters: string[] = [];
  let argument = 'undefined';
  let options = 'options';
  /** The request type that the `resume` option of a streaming method takes and returns. */
  let resumed = 'undefined';
  const upload = uploadOf(request);
  if (upload !== undefined) {
    const entries = upload.parameters.map((parameter) => {
      const local = locals.claim(parameter.name);
      parameters.push(`${local}: ${file.fieldText(parameter)}`);
      return propertyKey(parameter.name) === local ? local : `${propertyKey(parameter.name)}: ${local}`;
    });
    const { stream } = upload;
    const local = locals.claim(stream.name);
    const source = `${file.runtimeType('StreamSource')}<${file.typeText(stream.type)}>`;
    parameters.push(`${local}: ${source}`);
    argument = file.call('withParameters', `{ ${entries.join(', ')} }`, local);
    resumed = `{ ${[...upload.parameters.map((one) => `${propertyKey(one.name)}: ${file.fieldText(one)}`), `${propertyKey(stream.name)}: ${source}`].join('; ')} }`;
    const given = [...entries, propertyKey(stream.name) === local ? local : `${propertyKey(stream.name)}: ${local}`];
    if (streams)
      options = file.call(
        'resumingUpload',
        `{ name: ${quote(stream.name)}, given: { ${given.join(', ')} } }`,
        'options',
      );
  } else if (request.kind === 'stream') {
    argument = locals.claim(request.name);
    parameters.push(`${argument}: ${file.runtimeType('StreamSource')}<${file.typeText(request.item)}>`);
    resumed = `typeof ${argument}`;
  } else if (request.parameters.length > 0) {
    const entries = request.parameters.map((parameter) => {
      const local = locals.claim(parameter.name);
      parameters.push(`${local}${parameter.optional ? '?' : ''}: ${file.typeText(parameter.type)}`);
      resumed = `typeof ${local}`;
      return propertyKey(parameter.name) === local ? local : `${propertyKey(parameter.name)}: ${local}`;
    });
    argument = `{ ${entries.join(', ')} }`;
    const [first, second] = request.parameters;
    if (second) resumed = `{ ${request.parameters.map((parameter) => memberText(file, parameter)).join('; ')} }`;
    else if (first && streams) options = `${file.runtime('resumingBy')}(${quote(first.name)}, options)`;
  }
  parameters.push(
    `options?: ${streams ? file.optionsType('StreamOptions', `<${resumed}, ${type}>`) : file.optionsType('CallOptions')}`,
  );
  const descriptor = propertyAccess(file.sibling(`${file.names.prefix}Methods`, 'codec'), name);
  file.doc(method.doc);
  file.block(`${propertyKey(name)}(${parameters.join(', ')}): ${result} {`, () =>
    file.line(`return this.#channel.${streams ? 'stream' : 'unary'}(${descriptor}, ${argument}, ${options});`),
  );
}

function memberText(file: FileWriter, { name, optional, type }: Field): string {
  return `${propertyKey(name)}${optional ? '?' : ''}: ${file.typeText(type)}`;
}
