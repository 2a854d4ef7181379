import { RpcError } from '../../base/errors/rpc-error.ts';
import { shorten } from '../../base/util/shorten.ts';
import { type FieldValue, readFields, readOneValue } from '../../codecs/json/read-fields.ts';
import type { MethodLayout } from '../../codecs/layout/method.ts';
import { decodeFile } from '../../codegen/api/decode-file.ts';

/**
 * Gives the request parser access to the files that arguments name, and to the terminal for
 * warnings.
 */
export interface RequestSources {
  /** The values of `--file`, each `name=path`. */
  readonly files: readonly string[];
  /** @throws RpcError `NOT_FOUND` */
  readFile(path: string): Buffer;
  isFile(path: string): boolean;
  warn(message: string): void;
}

/**
 * Builds a request from arguments such as `name=Ada address.city=Rome photo=@ada.png`. A single
 * argument in JSON is parsed as the whole request.
 * @throws RpcError `INVALID_ARGUMENT`
 */
export function readRequest(args: readonly string[], layout: MethodLayout, sources: RequestSources): unknown {
  const [firstArg] = args;
  const { files } = sources;
  if (args.length === 1 && /^\s*[{["]/u.test(firstArg ?? '')) {
    if (files.length > 0)
      throw new RpcError('INVALID_ARGUMENT', '--file cannot add to JSON: write the other fields as name=value');
    return parseJson(firstArg ?? '');
  }
  if (args.length <= 1 && files.length === 0) {
    const singleValue = readOneValue(
      firstArg === undefined ? undefined : argumentValue(undefined, firstArg, sources),
      layout,
    );
    if (singleValue !== undefined) return singleValue.value;
  }
  const argumentFields = args
    .map((arg) =>
      splitField(
        arg,
        `name=value or one JSON object${arg.startsWith('@') ? ` (for a file of JSON: - < ${arg.slice(1)})` : ''}`,
      ),
    )
    .map(([name, text]) => [name, argumentValue(name, text, sources)] as const);
  const fileFields = files
    .map((file) => splitField(file, 'name=path after --file'))
    .map(([name, path]) => [name, fileValue(path, sources.readFile(path))] as const);
  return readFields([...argumentFields, ...fileFields], layout);
}

function splitField(arg: string, expected: string): [name: string, text: string] {
  const equalsIndex = arg.indexOf('=');
  if (equalsIndex < 1)
    throw new RpcError('INVALID_ARGUMENT', `expected ${expected}, got ${shorten(arg.trim()) || 'nothing'}`);
  return [arg.slice(0, equalsIndex), arg.slice(equalsIndex + 1)];
}

/**
 * Interprets the value of one argument. For a field of bytes, `@path` reads the file. For a text
 * field, the value could also be a literal such as `@ada`, and guessing could send a file by
 * mistake. So the text is sent literally, and is refused if a file of that name exists.
 */
function argumentValue(name: string | undefined, text: string, { readFile, isFile, warn }: RequestSources): FieldValue {
  if (!text.startsWith('@')) return { text, asText: () => text, asBytes: () => Buffer.from(text) };
  const path = text.slice(1);
  const asText = (): string => {
    const fileHint = `for the content of the file, write ${name === undefined ? `- < ${path}` : `--file ${name}=${path}`}`;
    if (isFile(path))
      throw new RpcError(
        'INVALID_ARGUMENT',
        `${text} could be a text or a file: ${fileHint}; for the text itself, give the request as JSON`,
      );
    if (/\.\w{1,4}$/u.test(path)) warn(`${text} is sent as that text; ${fileHint}`);
    return text;
  };
  return { text, asText, asBytes: () => readFile(path) };
}

function fileValue(path: string, content: Buffer): FieldValue {
  return { asText: () => decodeFile(content, path), asBytes: () => content };
}

/**
 * Parses JSON that the user has supplied.
 * @throws RpcError `INVALID_ARGUMENT`
 */
export function parseJson(text: string): unknown {
  try {
    return JSON.parse(text);
  } catch (error) {
    const message = `expected JSON, got ${text.length > 80 ? `${text.slice(0, 80)}…` : text}: ${RpcError.from(error).message}`;
    throw new RpcError('INVALID_ARGUMENT', message);
  }
}
