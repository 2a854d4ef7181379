import { z } from 'zod';
import { callOutcome, RpcError } from '../../../src/base/errors/rpc-error.ts';
import type { StandardSchema } from '../../../src/codecs/schemas/standard-schema.ts';
import {
  type DefinedService,
  defineService,
  type StreamSchema,
  stream,
} from '../../../src/rpc/services/defined-service.ts';
import type { ServiceRegistration } from '../../../src/rpc/services/service.ts';

type Text = StandardSchema<string>;
type Methods = {
  price: { input: Text; output: Text };
  watch: { input: Text; output: StreamSchema<Text> };
  upload: { input: readonly [Text, StreamSchema<Text>]; output: Text };
  /** Fails as if its own call had timed out. */
  relay: { output: Text };
};

/** A service that accepts these currencies. */
export function prices(currencies: readonly string[]): DefinedService<Methods, StandardSchema<never>> {
  const input: Text = z.enum(currencies);
  return defineService<Methods>('Prices', {
    price: { input, output: z.string() },
    watch: { input, output: stream(z.string()) },
    upload: { input: [input, stream(input)], output: z.string() },
    relay: { output: z.string() },
  });
}

export default function load(currencies: readonly string[]): ServiceRegistration {
  return prices(currencies).implement({
    price: (currency) => currency,
    async *watch(currency) {
      yield currency;
    },
    async upload(currency, items) {
      const all = [currency];
      for await (const item of items) all.push(item);
      return all.join(' ');
    },
    relay: () => Promise.reject(callOutcome(new RpcError('DEADLINE_EXCEEDED', 'a secret'))),
  });
}
