/**
 * A client with one long stream: asks the director for a worker, sends it a prompt, and prints the tokens that come back. If the worker fails or shuts down, the
 * client returns to the director and asks the next worker for the rest, so that every token arrives once and in order.
 */
import { RpcError } from 'rpcnet';
import { InferenceClient } from './generated/inference/index.ts';
import { runProgram, stopSignal } from './program.ts';
import { numberSetting } from './settings.ts';
import { type AssignedWorker, WorkerFinder } from './worker-finder.ts';

await runProgram(async () => {
  const tokenCount = numberSetting('TOKEN_COUNT', 0) || Number.MAX_SAFE_INTEGER;
  const stop = stopSignal();
  await using finder = await WorkerFinder.connect();
  /** Tokens received so far, from all workers. */
  let total = 0;
  try {
    while (total < tokenCount) await readTokens(await finder.find(stop));
  } catch (error) {
    // Ctrl+C cancels the call.
    if (!stop.aborted) throw error;
  }
  console.log(`🏁 ${total} tokens received`);

  /** Reads the remaining tokens from one worker, until it is done, shuts down or fails. */
  async function readTokens({ label, connection }: AssignedWorker): Promise<void> {
    try {
      console.log('📤 creating request stream');
      const prompt = {
        prompt: `continue after token ${total}`,
        firstSequence: total + 1,
        tokenCount: tokenCount - total,
      };
      const events = new InferenceClient(connection).generate([prompt], { signal: stop });
      console.log('🌊 stream opened successfully, starting to consume responses');
      for await (const event of events) {
        if (event.kind === 'connected') console.log('🔄 worker confirmed connection');
        if (event.kind === 'error') throw new RpcError('INVALID_ARGUMENT', event.message);
        if (event.kind !== 'token') continue;
        total++;
        console.log(`📦 received token (sequence=${event.sequence}, text="${event.text}", total=${total})`);
      }
    } catch (error) {
      finder.giveUp(label, error);
    } finally {
      await connection.close();
    }
  }
});
