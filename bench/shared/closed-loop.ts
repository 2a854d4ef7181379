import { LatencyHistogram } from './latency-histogram.ts';

/** What a closed loop measured in the calling process. An operation is a unary call, or a stream with all its items. */
export interface Measurement {
  readonly operations: number;
  /** From the first start to the last end. */
  readonly elapsedMs: number;
  /** Of one operation. */
  readonly p50Us: number;
  readonly p99Us: number;
  /** User and system time of this process, all threads, during the loop. */
  readonly cpuUs: number;
}

/** Keeps `inFlight` operations open for `durationMs`, and waits for the last to end. Only one loop may run in a process at a time. */
export async function runClosedLoop(
  operate: () => Promise<void>,
  inFlight: number,
  durationMs: number,
): Promise<Measurement> {
  latencies.clear();
  let operations = 0;
  const cpuBefore = process.cpuUsage();
  const begunAt = performance.now();
  const until = begunAt + durationMs;
  const keepOneOpen = async (): Promise<void> => {
    let startedAt = performance.now();
    do {
      await operate();
      const endedAt = performance.now();
      latencies.record(endedAt - startedAt);
      operations += 1;
      startedAt = endedAt;
    } while (startedAt < until);
  };
  await Promise.all(Array.from({ length: inFlight }, keepOneOpen));
  const elapsedMs = performance.now() - begunAt;
  const cpu = process.cpuUsage(cpuBefore);
  return {
    operations,
    elapsedMs,
    p50Us: latencies.percentile(0.5),
    p99Us: latencies.percentile(0.99),
    cpuUs: cpu.user + cpu.system,
  };
}

/** One for all turns: allocating its 16 MB starts a full garbage collection, but only in contenders whose heap is above 8 MB. */
const latencies = new LatencyHistogram();
