import { z } from 'zod';
import type { StandardSchema } from '../../../src/codecs/schemas/standard-schema.ts';
import type { DefinedService, StreamSchema } from '../../../src/rpc/services/defined-service.ts';
import { defineService, stream } from '../../../src/rpc/services/defined-service.ts';

type Method<TInput, TOutput> = { input: TInput; output: TOutput };
type Text = StandardSchema<string>;
type Count = StandardSchema<number>;

type Methods = {
  /** Returns the host of a URL. */
  host: Method<StandardSchema<string, URL>, Text>;
  /** Blocks until the test opens the gate. Returns the id of its thread. */
  block: Method<Text, Count>;
  /** Does what the request names. */
  act: Method<Text, StandardSchema>;
  bytes: Method<StandardSchema<Uint8Array>, StandardSchema<Uint8Array>>;
  /** Yields so many items of 10 KB. */
  produce: Method<Count, StreamSchema<Text>>;
  /** Yields, blocks until the gate opens, and goes on without end. */
  think: Method<Text, StreamSchema<Count>>;
  sum: Method<StreamSchema<Count>, Count>;
  /** Fails at a negative number. */
  double: Method<StreamSchema<Count>, StreamSchema<Count>>;
  /** Returns the size of its batch. */
  batch: Method<Text, Count>;
};

/** The service of `model.ts`. */
export const model: DefinedService<Methods, StandardSchema<{ reason: string }>> = defineService<
  Methods,
  StandardSchema<{ reason: string }>
>(
  'Model',
  {
    host: { input: z.string().transform((text) => new URL(text)), output: z.string().transform((text) => `${text}!`) },
    block: { input: z.string(), output: z.number() },
    act: { input: z.string(), output: z.unknown() },
    bytes: { input: z.instanceof(Uint8Array), output: z.instanceof(Uint8Array) },
    produce: { input: z.number(), output: stream(z.string()) },
    think: { input: z.string(), output: stream(z.number()) },
    sum: { input: stream(z.number()), output: z.number() },
    double: { input: stream(z.number()), output: stream(z.number()) },
    batch: { input: z.string(), output: z.number() },
  } as never,
  { error: z.object({ reason: z.string() }) },
);

/** The cells of the memory that a test shares with its threads. A gate is open at 1. */
export const CELL = { loadGate: 0, gate: 1, loads: 2, runs: 3, items: 4, aborts: 5, failLoad: 6 } as const;
