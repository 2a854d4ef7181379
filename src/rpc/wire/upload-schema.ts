// An upload is a `defineService` method that takes a stream in addition to a value. Its first
// request message is `{ $parameters }`, and each later message is `{ $item }`.
import { layoutOf } from './schema-layout.ts';
import { type AsyncSchema, isAccepted, type StandardSchema } from './standard-schema.ts';

/**
 * Returns the schema for the request messages of an upload. It validates `$parameters` with
 * `parameters`, and `$item` with `item`.
 */
export function uploadSchema(parameters: StandardSchema, item: StandardSchema): AsyncSchema {
  const validate = (message: unknown): ValidationResult | Promise<ValidationResult> => {
    if (typeof message !== 'object' || message === null)
      return { issues: [{ message: 'expected an object with $parameters or $item' }] };
    const key = '$item' in message ? '$item' : '$parameters';
    if (key === '$item' && '$parameters' in message)
      return { issues: [{ message: 'expected $parameters or $item, got both' }] };
    const wrapUnderKey = (result: ValidationResult): ValidationResult =>
      result.issues === undefined
        ? { value: { [key]: result.value } }
        : {
            issues: Array.from(result.issues, (issue) => ({
              message: issue.message,
              path: [key, ...(issue.path ?? [])],
            })),
          };
    const result = (key === '$item' ? item : parameters)['~standard'].validate(
      (message as Record<string, unknown>)[key],
    );
    return 'then' in result ? Promise.resolve(result).then(wrapUnderKey) : wrapUnderKey(result);
  };
  // The client side only ever checks the first message of its upload, which holds the parameters.
  const safeParseAsync = async (message: {
    readonly $parameters?: unknown;
  }): Promise<{ readonly success: boolean }> => ({
    success: await isAccepted(parameters, message.$parameters),
  });
  return { '~standard': { version: 1, validate }, safeParseAsync };
}

type ValidationResult = Awaited<ReturnType<StandardSchema['~standard']['validate']>>;

/** Returns the layout text of an upload's request message, for tools such as the CLI. */
export function uploadLayout(parameters: StandardSchema, item: StandardSchema): string {
  const typeTextOf = (request: StandardSchema): string =>
    layoutOf({ request, response: undefined, error: undefined }).request.slice('any('.length, -1);
  return `any({$parameters?:${typeTextOf(parameters)},$item?:${typeTextOf(item)}})`;
}
