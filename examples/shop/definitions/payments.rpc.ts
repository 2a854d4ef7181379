import type { Service, uint32 } from 'rpcnet';

export type PaymentsError = { kind: 'declined'; reason: string };

export interface PaymentsService extends Service<PaymentsError> {
  /** Returns a receipt. It is not idempotent, so a call that may have reached a handler is never sent again. */
  charge(card: string, cents: uint32): Promise<string>;
}
