// Loaded before unit and sim tests, so that they run the same way every time: properties and gossip keys are drawn from one seed.
import crypto from 'node:crypto';
import { syncBuiltinESMExports } from 'node:module';
import fc from 'fast-check';
import { DEFAULT_SEED } from './bundled-sources.mjs';

export const seed: number = Number(process.env.SEED ?? DEFAULT_SEED);

fc.configureGlobal({ seed });

const stream = crypto.createCipheriv(
  'aes-256-ctr',
  crypto.createHash('sha256').update(String(seed)).digest(),
  Buffer.alloc(16),
);
crypto.randomBytes = (size: number) => stream.update(Buffer.alloc(size));
syncBuiltinESMExports();
