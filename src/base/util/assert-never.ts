/**
 * Call this in the `default` case of a `switch` over a discriminated union. The call compiles only
 * if every variant is handled.
 */
export function assertNever(value: never, what: string): never {
  throw new Error(`Unexpected ${what}: ${JSON.stringify(value)}`);
}
