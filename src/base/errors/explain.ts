import { isError, RpcError, stackOf, textOf } from './rpc-error.ts';

/**
 * Formats a thrown value for a log. The text has the error's stack and `code`, followed by the same
 * for its `cause`, its `errors`, and the two errors inside a `SuppressedError`. Other properties
 * are left out, because the errors of HTTP clients contain whole requests, including credentials.
 * Never throws.
 */
export function explain(thrown: unknown): string {
  return errorLines(thrown, new Set()).join('\n');
}

/**
 * Returns the label of the last worker that a failed call tried. The call's error may be the thrown
 * value itself, or anywhere in its chain of `cause` properties. Never throws.
 */
export function failedWorkerOf(thrown: unknown): string | undefined {
  try {
    for (
      let error = thrown, causeDepth = 0;
      isError(error) && causeDepth < MAX_EXPLAINED_ERRORS;
      error = error.cause, causeDepth++
    )
      if (error instanceof RpcError && error.attempts.length > 0) return error.attempts.at(-1)?.worker;
  } catch {
    // The error has a getter that throws, so the log names no worker.
  }
  return undefined;
}

/**
 * Returns the two errors inside a `SuppressedError`, which `using` throws if a disposal fails after
 * another error, and nothing for any other value. The name is tested, because Node.js 20 lacks the
 * class, and because `error` can hold a whole response in the error of an HTTP client.
 */
export function suppressedErrorsOf(thrown: unknown): { readonly suppressed?: unknown; readonly error?: unknown } {
  if (!isError(thrown) || thrown.name !== 'SuppressedError') return {};
  const { suppressed, error } = thrown as { suppressed?: unknown; error?: unknown };
  return { suppressed, error };
}

function errorLines(thrown: unknown, seen: Set<unknown>): string[] {
  if (typeof thrown !== 'object' || thrown === null) return [textOf(thrown)];
  if (seen.has(thrown) || seen.size >= MAX_EXPLAINED_ERRORS) return ['…'];
  seen.add(thrown);
  try {
    const { code, cause, errors, stack } = thrown as Record<string, unknown>;
    const indentedLines = (label: string, error: unknown): string[] =>
      errorLines(error, seen).map((line, i) => `  ${i === 0 ? `${label}: ` : ''}${line}`);
    return [
      ...(typeof stack === 'string' ? stack.split('\n') : [formatErrorFields(thrown)]),
      ...(typeof stack === 'string' && (typeof code === 'string' || typeof code === 'number')
        ? [`  code: ${code}`]
        : []),
      ...(Array.isArray(errors)
        ? errors.slice(0, MAX_EXPLAINED_ERRORS).flatMap((error, index) => indentedLines(`errors[${index}]`, error))
        : []),
      ...Object.entries(suppressedErrorsOf(thrown)).flatMap(([label, error]) => indentedLines(label, error)),
      ...(cause === undefined ? [] : indentedLines('cause', cause)),
    ];
  } catch {
    // The thrown object has a getter that throws, so fall back to its stack or its string form.
    return [stackOf(thrown) ?? textOf(thrown)];
  }
}

/**
 * Formats a thrown object that has no stack. Shows its properties, and one level of nested objects.
 */
function formatErrorFields(value: object, isNested = false): string {
  const formatField = (field: unknown): string =>
    typeof field === 'object' && field !== null
      ? isNested
        ? '…'
        : formatErrorFields(field, true)
      : textOf(field).slice(0, MAX_FIELD_LENGTH);
  const fields = Object.entries(value).filter(([name]) => name !== 'cause' && name !== 'errors');
  if (fields.length === 0) return textOf(value);
  return `{ ${fields
    .slice(0, MAX_PRINTED_FIELDS)
    .map(([name, field]) => `${name}: ${formatField(field)}`)
    .join(', ')} }`;
}

const MAX_EXPLAINED_ERRORS = 10;
const MAX_PRINTED_FIELDS = 20;
const MAX_FIELD_LENGTH = 500;
