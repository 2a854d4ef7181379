// What handlers and callers share: the services, their messages and the interceptors.
import { z } from 'zod';
import {
  type CallContext,
  defineService,
  type Interceptor,
  intercept,
  isStream,
  type ServiceRegistration,
  stream,
} from '../../../src/index.ts';
import type { Call, History, Process } from './history.ts';
import type { Machine } from './machine.ts';
import { type InterceptorStyle, type MethodName, SERVICES, serviceOf, type Tier } from './plan.ts';

export interface Message {
  readonly id: number;
  readonly index: number;
  readonly padding: Uint8Array;
}

/** What a handler gets. Which of `request` and `items` it has depends on the method. */
export interface Input {
  readonly request?: Message;
  readonly items?: AsyncIterable<Message>;
  readonly context: CallContext;
}

interface Handlers {
  respond(input: Input): Promise<Message>;
  produce(input: Input): AsyncIterable<Message>;
}

const message: z.ZodType<Message, Message> = z.object({
  id: z.number(),
  index: z.number(),
  padding: z.instanceof(Uint8Array),
});
const METHODS = {
  unary: { input: message, output: message },
  batch: { input: message, output: message },
  probe: { input: message, output: message },
  download: { input: message, output: stream(message) },
  upload: { input: [message, stream(message)], output: message },
  bareUpload: { input: stream(message), output: message },
  duplex: { input: [message, stream(message)], output: stream(message) },
  bareDuplex: { input: stream(message), output: stream(message) },
} as const;
const DEFINITIONS = new Map(Object.values(SERVICES).map((name) => [name, defineService(name, METHODS)]));

/** Returns the service of a tier. */
export function implement(tier: Tier, { respond, produce }: Handlers): ServiceRegistration {
  return DEFINITIONS.get(SERVICES[tier]!)!.implement({
    unary: (request, context) => respond({ request, context }),
    batch: (request, context) => respond({ request, context }),
    probe: (request, context) => respond({ request, context }),
    download: (request, context) => produce({ request, context }),
    upload: (request, items, context) => respond({ request, items, context }),
    bareUpload: (items, context) => respond({ items, context }),
    duplex: (request, items, context) => produce({ request, items, context }),
    bareDuplex: (items, context) => produce({ items, context }),
  });
}

/** Calls the next tier, with those `parameters` that are defined. Only the plan knows the method, and so the type of the result. */
export function invoke<Result>(process: Process, call: Call, parameters: readonly unknown[]): Result {
  const name = process.plan.tier === 'front' ? 'Work' : serviceOf(call);
  const service = DEFINITIONS.get(name)!;
  const filter = call.hasNoFilter ? undefined : `tier=${name === 'Front' ? 'front' : 'worker'}`;
  const { workers } = process.pool!;
  const channel = workers.channel(filter);
  const interceptors = createInterceptors(process.plan.callInterceptor, process.machine);
  const client = call.broadcasts
    ? workers.broadcast(service, filter)
    : service.client(interceptors.length > 0 ? intercept(channel, interceptors) : channel);
  return Reflect.apply(client[call.kind as MethodName], client, parameters.filter(Boolean));
}

export function createInterceptors(style: InterceptorStyle | undefined, machine: Machine): Interceptor[] {
  const styles: Record<InterceptorStyle, Interceptor> = {
    pass: (next) => (call) => next({ ...call }),
    slow: (next) => (call) => machine.sleep(15).then(() => next(call)),
    wrap: (next) => async (call) => {
      const response = await next(isStream(call.request) ? { ...call, request: copy(call.request) } : call);
      return isStream(response) ? copy(response) : response;
    },
  };
  return style ? [styles[style]] : [];
}

async function* copy<T>(items: AsyncIterable<T>): AsyncGenerator<T> {
  for await (const item of items) yield item;
}

/** A call's trace id is one more than its id, so that a log line leads to the call. */
export function traceparentOf(id: number): string {
  return `00-${String(id + 1).padStart(32, '0')}-${'1'.repeat(16)}-00`;
}

export function createMessage(id: number, index: number, bytes = 4): Message {
  return { id, index, padding: Buffer.alloc(bytes, id * 7 + index) };
}

/** An item of a stream, or a single response. It breaks the schema if the plan says so. */
export function createItem(call: Call, side: 'request' | 'response', index: number): Message {
  const item = createMessage(call.id, index, call[`${side}Bytes`]);
  return call.badItem === side && index === call.items - 1 ? { ...item, padding: 'no bytes' as never } : item;
}

export function checkMessage(history: History, actual: Message, expected: Message): void {
  if (
    actual.id === expected.id &&
    actual.index === expected.index &&
    Buffer.compare(actual.padding, expected.padding) === 0
  )
    return;
  const text = `expected the bytes of item ${expected.index}, got item ${actual.index} of call ${actual.id}`;
  history.violate('order', text, history.calls.get(expected.id));
}

/** Checks a stream that has ended without an error. */
export function checkLength(history: History, call: Call, seen: { side: 'request' | 'response'; items: number }): void {
  const rule = seen.side === 'request' ? 'truncatedUpload' : 'truncatedStream';
  if (seen.items !== call.items) history.violate(rule, `${seen.items} of ${call.items} items looked complete`, call);
}
