/**
 * Measures layouts against the limits within which running programs can compare them. Programs
 * refuse every call of a method whose two versions differ, but cannot be compared.
 */

import { compareLayouts } from '../../rpc/wire/type-layout/compare-layouts.ts';
import { type LayoutType, layoutText, type MethodSchema } from '../../rpc/wire/type-layout/layout.ts';
import { DEFAULT_LAYOUT_BYTES, layoutBytes, MAX_LAYOUT_BYTES } from '../../rpc/wire/type-layout/layout-bytes.ts';
import { NumberedTypes } from './numbered-types.ts';

type Messages = Pick<MethodSchema, 'request' | 'response'>;
type ServiceLayouts = Pick<MethodSchema, 'error' | 'types'> & { readonly methods: ReadonlyMap<string, Messages> };

/** A method's layout, with the number of bytes that a server sends for it. */
export type MeasuredLayout = MethodSchema & { readonly bytes: number };

/** Returns a function that measures a service's methods, with types numbered as on the wire. */
export function createMeasurer(service: ServiceLayouts): (method: MethodSchema) => MeasuredLayout {
  const numberedTypes = new NumberedTypes(service.types);
  const textOf = (type: LayoutType | undefined): string => (type ? layoutText(numberedTypes.type(type)) : '');
  numberedTypes.type(allMessages(service));
  const shapes = numberedTypes.texts();
  return (method) => {
    const [request, response, error] = [textOf(method.request), textOf(method.response), textOf(method.error)];
    return { ...method, bytes: layoutBytes({ request, response, error, shapes }) };
  };
}

/**
 * Describes the limit that two versions of a method exceed, if any. The lower limits apply unless
 * the lock file of the deployed programs has `largeLayouts`.
 */
export function exceededLimit(before: MeasuredLayout, after: MeasuredLayout, largeLayouts = false): string | undefined {
  const bytes = Math.max(before.bytes, after.bytes);
  if (bytes > MAX_LAYOUT_BYTES) return `has ${bytes} bytes, above the limit of 1 MiB`;
  if (largeLayouts) return undefined;
  if (bytes > DEFAULT_LAYOUT_BYTES) return `has ${bytes} bytes, above the limit of 64 KiB in RpcNet 0.9`;
  let maxSteps = LOWER_COMPARISON_STEPS;
  const compareDescribed = (): undefined => {
    maxSteps -= DESCRIBED_TYPE_STEPS;
  };
  compareLayouts(before, after, { compareDescribed });
  return compareLayouts(before, after, { maxSteps }).some(({ change }) => change === 'tooLarge')
    ? 'is above the limit of about 10,000 fields or 200 self-describing types in RpcNet 0.9'
    : undefined;
}

/** Whether all messages of a service together exceed the lower limits. */
export function hasLargeLayouts(service: ServiceLayouts): boolean {
  const whole = createMeasurer(service)(asRequest(allMessages(service), service));
  return exceededLimit(whole, whole) !== undefined;
}

/** Wraps a single type in a method, so that it can be measured and compared. */
export function asRequest(request: LayoutType, { types }: Pick<MethodSchema, 'types'>): MethodSchema {
  return { kind: 'unary', request, response: undefined, error: undefined, types };
}

function allMessages({ methods, error }: ServiceLayouts): LayoutType {
  const messages = [...[...methods.values()].flatMap(({ request, response }) => [request, response]), error];
  return { kind: 'composite', name: 'tuple', parts: messages.filter((type) => type !== undefined) };
}

/** The lower limit on a comparison's work, and what a self-describing type counts toward it. */
const LOWER_COMPARISON_STEPS = 20_000;
const DESCRIBED_TYPE_STEPS = 100;
