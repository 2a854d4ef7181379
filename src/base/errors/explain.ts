import { isError, RpcError, stackOf, textOf } from './rpc-error.ts';

/**
 * Describes anything thrown for a log: its stack, its `code`, and the same for its `cause` and its
 * `errors`. Other properties of an error are left out, because those of HTTP clients hold whole
 * requests with their credentials. Never throws.
 */
export function explain(thrown: unknown): string {
  return linesOf(thrown, new Set()).join('\n');
}

/**
 * The label of the last worker that a failed call tried, also if its error is the `cause` of what
 * was thrown. Never throws.
 */
export function failedWorkerOf(thrown: unknown): string | undefined {
  try {
    for (let error = thrown, depth = 0; isError(error) && depth < MAX_ERRORS; error = error.cause, depth++)
      if (error instanceof RpcError && error.attempts.length > 0) return error.attempts.at(-1)?.worker;
  } catch {
    // The error has a getter that throws, so the log names no worker.
  }
  return undefined;
}

function linesOf(thrown: unknown, seen: Set<unknown>): string[] {
  if (typeof thrown !== 'object' || thrown === null) return [textOf(thrown)];
  if (seen.has(thrown) || seen.size >= MAX_ERRORS) return ['…'];
  seen.add(thrown);
  try {
    const { code, cause, errors, stack } = thrown as Record<string, unknown>;
    const below = (label: string, error: unknown): string[] =>
      linesOf(error, seen).map((line, i) => `  ${i === 0 ? `${label}: ` : ''}${line}`);
    return [
      ...(typeof stack === 'string' ? stack.split('\n') : [fieldsOf(thrown)]),
      ...(typeof stack === 'string' && (typeof code === 'string' || typeof code === 'number')
        ? [`  code: ${code}`]
        : []),
      ...(Array.isArray(errors)
        ? errors.slice(0, MAX_ERRORS).flatMap((error, index) => below(`errors[${index}]`, error))
        : []),
      ...(cause === undefined ? [] : below('cause', cause)),
    ];
  } catch {
    // It has a getter that throws.
    return [stackOf(thrown) ?? textOf(thrown)];
  }
}

/** An object that is no error: its texts and numbers, and those of the objects directly in it. */
function fieldsOf(value: object, isNested = false): string {
  const show = (field: unknown): string =>
    typeof field === 'object' && field !== null
      ? isNested
        ? '…'
        : fieldsOf(field, true)
      : textOf(field).slice(0, MAX_FIELD_LENGTH);
  const fields = Object.entries(value).filter(([name]) => name !== 'cause' && name !== 'errors');
  if (fields.length === 0) return textOf(value);
  return `{ ${fields
    .slice(0, MAX_FIELDS)
    .map(([name, field]) => `${name}: ${show(field)}`)
    .join(', ')} }`;
}

const MAX_ERRORS = 10;
const MAX_FIELDS = 20;
const MAX_FIELD_LENGTH = 500;
