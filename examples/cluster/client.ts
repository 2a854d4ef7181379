/**
 * A client: asks the director for a worker, connects to it, and sends a task every second. If the worker fails, it sends the same task to the next worker. This
 * is safe because `processTask` is idempotent: no task is lost, and running one twice does no harm.
 */
import { setTimeout as sleep } from 'node:timers/promises';
import { ComputeClient } from './generated/compute/index.ts';
import { runProgram, stopSignal } from './program.ts';
import { numberSetting } from './settings.ts';
import { type AssignedWorker, WorkerFinder } from './worker-finder.ts';

await runProgram(async () => {
  const intervalMs = numberSetting('TASK_INTERVAL_MS', 1_000);
  const taskCount = numberSetting('TASK_COUNT', 0) || Number.POSITIVE_INFINITY;
  const stop = stopSignal();
  await using finder = await WorkerFinder.connect();
  let worker: AssignedWorker | undefined;
  let completed = 0;
  try {
    while (completed < taskCount && !stop.aborted) {
      worker = await completeTask(`task-${completed + 1}`, worker);
      completed++;
      await sleep(intervalMs, undefined, { signal: stop });
    }
  } catch (error) {
    if (!stop.aborted) throw error;
  } finally {
    await worker?.connection.close();
  }
  console.log(`🏁 ${completed} tasks completed`);

  /** Sends a task until a worker has completed it. Returns that worker, for the next task. */
  async function completeTask(taskId: string, current: AssignedWorker | undefined): Promise<AssignedWorker> {
    let worker = current;
    for (;;) {
      // A worker that shuts down tells its clients.
      if (worker?.connection.state !== 'open') worker = undefined;
      worker ??= await finder.find(stop);
      try {
        console.log(`📤 Sending task: ${taskId}`);
        const { workerLabel } = await new ComputeClient(worker.connection).processTask(
          taskId,
          Buffer.from(`data of ${taskId}`),
        );
        console.log(`✅ Task ${taskId} completed by worker: ${workerLabel}`);
        return worker;
      } catch (error) {
        await worker.connection.close();
        finder.giveUp(worker.label, error);
        worker = undefined;
      }
    }
  }
});
