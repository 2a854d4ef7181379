import { z } from 'zod';
import { defineService } from '../../src/index.ts';

/** `run` takes as many milliseconds as its request says. */
export const Stock = defineService('Stock', { run: { input: z.number(), output: z.number() } });
/** `run` calls Stock twice, and returns the sum. */
export const Orders = defineService('Orders', { run: { input: z.number(), output: z.number() } });
export const SLOTS = 4;
