import { setTimeout as sleep } from 'node:timers/promises';
import { isMainThread } from 'node:worker_threads';
import { RpcError, type ServiceRegistration } from '../../../src/index.ts';
import { type Generate, modelService } from '../../../src/models.ts';

/** Counts to five. Asked to crash, it ends its thread after two, unless it continues an answer. */
export const count: Generate = async function* ({ messages, answered }) {
  const prompt = messages.at(-1)?.content;
  if (prompt === 'refuse') throw new RpcError('INVALID_ARGUMENT', 'The prompt is too long');
  for (let number = answered.length + 1; number <= 5; number++) {
    yield await sleep(5, String(number));
    if (prompt === 'crash' && number === 2 && !isMainThread) await sleep(50).then(() => process.exit(1));
  }
  return { promptTokens: 10 + answered.length };
};

// biome-ignore lint/style/noDefaultExport: that is how a thread finds its service
export default modelService(count) as ServiceRegistration;
