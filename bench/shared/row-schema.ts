// Apart from rows.ts, so that only the processes which need zod load it.
import { z } from 'zod';
import type { Row } from './rows.ts';

export const rowSchema: z.ZodType<Row, Row> = z.object({
  id: z.number(),
  uuid: z.string(),
  title: z.string(),
  description: z.string(),
  status: z.enum(['draft', 'active', 'sold']),
  price: z.number(),
  inStock: z.boolean(),
  createdAt: z.date(),
  updatedAt: z.date(),
  note: z.string().nullable(),
  tags: z.array(z.string()),
  warehouse: z.object({ city: z.string(), country: z.string(), shelf: z.number() }),
});
