// Synthetic rows of a database table. A fifth of the titles and descriptions, and two cities of five, are not ASCII.
import { createHash } from 'node:crypto';
import type { uint32 } from '../../src/index.ts';

export interface Row {
  id: uint32;
  uuid: string;
  title: string;
  description: string;
  status: 'draft' | 'active' | 'sold';
  price: number;
  inStock: boolean;
  createdAt: Date;
  updatedAt: Date;
  note: string | null;
  tags: string[];
  warehouse: { city: string; country: string; shelf: uint32 };
}

export function createRows(count: number): Row[] {
  return Array.from({ length: count }, (_, index) => ({
    id: 100_000 + index,
    uuid: flat(
      createHash('md5')
        .update(`${index}`)
        .digest('hex')
        .replace(/(.{8})(.{4})(.{4})(.{4})/u, '$1-$2-$3-$4-'),
    ),
    title: flat(`${index % 5 ? 'Size' : 'Größe'} ${index} ${words(index, 2)}`),
    description: flat(words(index, 8 + (index % 25)) + (index % 5 === 1 ? ' – 20 €' : '')),
    status: cycle(['draft', 'active', 'sold'] as const, index),
    price: (999 + index * 37) / 100,
    inStock: index % 4 > 0,
    createdAt: new Date(1_700_000_000_000 + index * 86_400_123),
    updatedAt: new Date(1_760_000_000_000 + index * 60_017),
    note: index % 4 ? null : flat(words(index, 4)),
    tags: WORDS.slice(index % 9, (index % 9) + (index % 4)),
    warehouse: {
      city: cycle(['Leeds', 'São Paulo', 'Rotterdam', '東京', 'Denver'], index),
      country: cycle(['GB', 'BR', 'NL', 'JP', 'US'], index),
      shelf: index % 300,
    },
  }));
}

/** Turns the dates of parsed JSON into `Date` objects, in place. */
export function reviveDates(rows: readonly Row[]): void {
  for (const row of rows) {
    row.createdAt = new Date(row.createdAt);
    row.updatedAt = new Date(row.updatedAt);
  }
}

/** Returns a string in one piece, as a database driver makes it. */
function flat(text: string): string {
  return Buffer.from(text).toString();
}

function words(seed: number, count: number): string {
  return Array.from({ length: count }, (_, index) => cycle(WORDS, seed * 7 + index * index)).join(' ');
}

function cycle<T>(items: readonly T[], index: number): T {
  return items[index % items.length] as T;
}

const WORDS = 'steel frame with a light cover for outdoor use and two spare parts in the same box made from oak'.split(
  ' ',
);
