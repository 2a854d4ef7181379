import { type Field, type MethodModel, uploadOf } from '../model.ts';
import { propertyAccess, propertyKey, quote } from '../type-text.ts';
import { responseType } from './emit-codec.ts';
import type { FileWriter } from './file-writer.ts';
import { LocalNames } from './names.ts';

/**
 * Emits `server.ts`: the interface to implement, the registration, and a server that serves one
 * handler.
 */
export function emitServer(file: FileWriter): void {
  const { service, stem, prefix } = file.names;
  const { doc, methods, name } = service;
  file.doc(doc.length > 0 ? doc : [`Implement this interface to serve ${name}.`]);
  file.block(`export interface ${stem}Handler {`, () => {
    methods.forEach((method, index) => {
      if (index > 0 && (method.doc.length > 0 || (methods[index - 1]?.doc.length ?? 0) > 0)) file.line();
      file.doc(method.doc);
      file.line(`${propertyKey(method.name)}(${handlerParameters(file, method)}): ${handlerResult(file, method)};`);
    });
  });
  file.line();
  file.doc([`Combines ${name} with its handler. Pass the result to \`server.register\`.`]);
  file.block(
    `export function ${prefix}Service(handler: ${stem}Handler): ${file.runtimeType('ServiceRegistration')} {`,
    () => {
      const entries = (): void => {
        for (const method of methods) emitRegistration(file, method);
      };
      const registration = (): void => {
        file.line(`name: ${quote(name)},`);
        file.block('methods: [', entries, '],');
      };
      file.block('return {', registration, '};');
    },
  );
  file.line();
  file.doc([`A server for ${name}. To serve several services, register each of them with a \`Server\`.`]);
  file.block(`export class ${stem}Server extends ${file.runtime('Server')} {`, () => {
    file.block(`constructor(handler: ${stem}Handler, options: ${file.optionsType('ServerOptions')}) {`, () => {
      file.line('super(options);');
      file.line(`this.register(${prefix}Service(handler));`);
    });
  });
}

function handlerParameters(file: FileWriter, { request }: MethodModel): string {
  const locals = new LocalNames([], 'signature');
  const context = `context: ${file.runtimeType('CallContext')}`;
  const parameter = ({ name, type, optional }: Field): string =>
    `${locals.claim(name)}: ${file.typeText(type)}${optional ? ' | undefined' : ''}`;
  if (request.kind === 'parameters') return [...request.parameters.map(parameter), context].join(', ');
  const upload = uploadOf(request);
  const before = upload?.parameters.map(parameter) ?? [];
  const stream = `${locals.claim(request.name)}: AsyncIterableIterator<${file.typeText(upload?.stream.type ?? request.item)}>`;
  return [...before, stream, context].join(', ');
}

function handlerResult(file: FileWriter, method: MethodModel): string {
  const type = responseType(file, method);
  const streams = method.kind === 'serverStreaming' || method.kind === 'bidirectional';
  return streams ? `AsyncIterable<${type}>` : `Promise<${type}> | ${type}`;
}

function emitRegistration(file: FileWriter, method: MethodModel): void {
  const { kind, name, request } = method;
  const entry = (): void => {
    file.line(`kind: ${quote(kind)},`);
    file.line(`method: ${propertyAccess(file.sibling(`${file.names.prefix}Methods`, 'codec'), name)},`);
    const call = propertyAccess('handler', name);
    if (request.kind === 'stream') {
      const values = uploadOf(request)?.parameters.map((parameter) => propertyAccess('request', parameter.name));
      if (values !== undefined) {
        file.line(`handle: (requests: AsyncIterableIterator<${file.typeText(request.item)}>, context) =>`);
        return file.line(
          `  ${file.call('splitParameters', 'requests', `(request, items) => ${call}(${values.join(', ')}, items, context)`)},`,
        );
      }
      return file.line(
        `handle: (requests: AsyncIterableIterator<${file.typeText(request.item)}>, context) => ${call}(requests, context),`,
      );
    }
    if (request.parameters.length === 0) return file.line(`handle: (_request: void, context) => ${call}(context),`);
    const type = file.siblingType(file.names.parameters(method), 'codec');
    const values = request.parameters.map((parameter) => propertyAccess('request', parameter.name));
    file.line(`handle: (request: ${type}, context) => ${call}(${[...values, 'context'].join(', ')}),`);
  };
  file.block('{', entry, '},');
}
