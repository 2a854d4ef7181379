/** Pretends to charge cards. */
import { randomUUID } from 'node:crypto';
import { setTimeout as sleep } from 'node:timers/promises';
import { paymentsError, paymentsService } from './generated/payments/index.ts';
import { joinShop } from './join-shop.ts';

const payments = paymentsService({
  async charge(card, cents, { signal }) {
    await sleep(20, undefined, { signal });
    if (card === 'expired') throw paymentsError({ kind: 'declined', reason: 'The card has expired' });
    const receipt = randomUUID();
    console.log(`charged ${cents} cents: ${receipt}`);
    return receipt;
  },
});

await joinShop('payments', { services: [payments] });
