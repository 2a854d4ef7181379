/** What a user is told when a conversion fails. */
import type { RpcError } from 'rpcnet';
import { mediaError } from './generated/media/index.ts';

export const DAMAGED = 'The file is damaged or incomplete.';
export const DISK_FULL = 'The disk of the service is full.';

/** The file itself is the cause. With this code, the page offers no Retry. */
export function fileError(reason: string): RpcError {
  return mediaError({ reason }, { code: 'INVALID_ARGUMENT' });
}

/** The service is the cause, so the page offers Retry. Only the worker's log gets `cause`. */
export function serviceError(reason: string, cause: unknown): RpcError {
  console.error(reason, cause);
  return mediaError({ reason: `${reason} Try again later.` });
}

/** Gives a reason to an error of the operating system, and returns any other error as it is. */
export function explain(error: unknown): unknown {
  const { code, syscall } = error as NodeJS.ErrnoException;
  if (syscall === undefined) return error;
  if (syscall.startsWith('spawn')) return serviceError('The converter cannot be started.', error);
  if (code === 'ENOSPC' || code === 'EDQUOT') return serviceError(DISK_FULL, error);
  return serviceError('The service cannot store files.', error);
}
