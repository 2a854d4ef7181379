import type { Service } from '../../src/index.ts';
import type { Row } from '../shared/rows.ts';

export interface RowsService extends Service {
  /** @safe */
  list(table: string): Promise<Row[]>;
  save(rows: Row[]): Promise<number>;
}
