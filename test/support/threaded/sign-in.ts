import { AsyncLocalStorage } from 'node:async_hooks';
import { setTimeout as sleep } from 'node:timers/promises';
import { z } from 'zod';
import { defineService } from '../../../src/index.ts';

export const accounts = defineService('Accounts', { signIn: { input: z.string(), output: z.array(z.string()) } });

const currentUser = new AsyncLocalStorage();

export default accounts.implement({
  /** Returns the current user before and after signing in. */
  async signIn(user) {
    const before = currentUser.getStore() ?? 'nobody';
    currentUser.enterWith(user);
    await sleep(2);
    return [before, currentUser.getStore()];
  },
});
