import { closeSync, createReadStream, fstatSync, openSync, type ReadStream } from 'node:fs';
import { RpcError, textOf } from '../../base/errors/rpc-error.ts';
import { layoutTypes } from '../../codecs/json/dynamic-method.ts';
import { type LayoutType, layoutText, readLayoutType, resolveReference } from '../../codecs/layout/layout.ts';
import type { MethodLayout } from '../../codecs/layout/method.ts';

/**
 * Describes the request of an upload method, which takes a stream in addition to other parameters.
 */
export interface UploadLayout {
  readonly parameters: MethodLayout;
  /** The names of the other parameters, or of their fields if the method takes a single object. */
  readonly names: readonly string[];
  /**
   * Whether the stream's items are bytes. Also true if the items' schema does not describe their
   * type.
   */
  readonly takesBytes: boolean;
}

/**
 * Splits the layout of an upload method into its parameters and its stream. Returns undefined if
 * the method is not an upload.
 */
export function uploadLayoutOf(layout: MethodLayout): UploadLayout | undefined {
  const types = layoutTypes(layout);
  const isSchema = layout.request.startsWith('any(');
  const fieldsOf = (type: LayoutType): ReadonlyMap<string, LayoutType> => {
    const resolvedType = resolveReference(type, types);
    return new Map(resolvedType?.kind === 'struct' ? resolvedType.fields.map((field) => [field.name, field.type]) : []);
  };
  const fields = fieldsOf(readLayoutType(isSchema ? layout.request.slice('any('.length, -1) : layout.request));
  const parametersType = fields.get('$parameters');
  const itemType = fields.get('$item');
  if (parametersType === undefined || itemType === undefined) return undefined;
  const parametersText = layoutText(parametersType);
  return {
    parameters: { ...layout, request: isSchema ? `any(${parametersText})` : parametersText },
    names: [...fieldsOf(parametersType).keys()],
    takesBytes: ['bytes', 'any'].includes(layoutText(itemType)),
  };
}

/**
 * Finds the `--file` value that supplies the stream. The server does not reveal the name of the
 * stream parameter, so the value is the one whose name matches no other parameter.
 * @throws RpcError `INVALID_ARGUMENT` if there are several
 */
export function splitFiles(
  files: readonly string[],
  { names }: UploadLayout,
): { path: string | undefined; others: readonly string[] } {
  const parameterFiles = files.filter(
    (file) => !file.includes('=') || names.includes(file.split(/[.=]/u)[0] as string),
  );
  const [streamFile, ...more] = files.filter((file) => !parameterFiles.includes(file));
  if (more.length > 0)
    throw new RpcError(
      'INVALID_ARGUMENT',
      `expected one --file for the stream, got ${[streamFile, ...more].join(' and ')}, which name no parameter`,
    );
  return { path: streamFile?.slice(streamFile.indexOf('=') + 1), others: parameterFiles };
}

/**
 * Opens the file to upload before the call starts, so that a wrong path fails before a handler
 * runs.
 * @throws RpcError `NOT_FOUND`
 */
export function openFile(path: string): ReadStream {
  try {
    const fd = openSync(path, 'r');
    if (!fstatSync(fd).isDirectory()) return createReadStream(path, { fd });
    closeSync(fd);
    throw new Error('it is a folder');
  } catch (cause) {
    throw new RpcError('NOT_FOUND', `cannot read ${path}: ${textOf(cause)}`, { cause });
  }
}
