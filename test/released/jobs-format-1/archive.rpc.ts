import type { Service, Stream } from 'rpcnet';

export type ArchiveError = { kind: 'damaged'; page: bigint } | { kind: 'locked' };
export interface Title { name: string; note?: string }
export interface Page { page: bigint; text: string }

export interface ArchiveService extends Service<ArchiveError> {
  convert(title: Title, file: Stream<Uint8Array>): Stream<Page>;
}
