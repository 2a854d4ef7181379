import { Readable } from 'node:stream';
import { ReadableStream } from 'node:stream/web';
import type { WorkerOutcome } from '../../../src/cluster.ts';
import { RpcError } from '../../../src/index.ts';
import {
  checkLength,
  checkMessage,
  createItem,
  createMessage,
  invoke,
  type Message,
  traceparentOf,
} from './contract.ts';
import { type Call, type History, NEVER, type Part, type Process } from './history.ts';
import { AMPLE_MS, type PlannedCall, streamsRequests, streamsResponses, timeoutOf, withoutUndefined } from './plan.ts';

/** The user's code in a caller: begins a planned call, and records how it goes. */
export function beginCall(history: History, process: Process, planned: PlannedCall): Call {
  const call: Call = {
    ...planned,
    process,
    runs: [],
    furtherAttempts: [],
    frontErrors: [],
    controller: new AbortController(),
    endedAt: NEVER,
    received: 0,
    firstItemAt: NEVER,
    lastReadAt: 0,
    openSources: 0,
    withoutWorkerMs: 0,
  };
  function end(error: unknown): void {
    call.error = error;
    call.endedAt = history.now;
    const outcome =
      error instanceof RpcError
        ? `${error.code} notTaken=${error.notTaken} ${error.message} ${JSON.stringify(error.attempts)}`
        : error;
    history.trace(`call ${call.id} ends: ${outcome ?? 'ok'}`);
  }
  history.calls.set(call.id, call);
  history.trace(`call ${call.id} (${call.kind}) begins at ${process.name}`);
  if (call.cancelMs !== undefined) process.machine.clock.schedule(call.cancelMs, () => call.controller.abort());
  makeCall(history, call).then(end, end);
  return call;
}

async function makeCall(history: History, call: Call): Promise<void> {
  const { id, kind, process, idempotent, priority, tenant, affinity, ownerOf, nodeId, itemTimeoutMs } = call;
  const hasRequest = kind !== 'all' && !kind.startsWith('bare');
  const options = withoutUndefined({
    idempotent,
    priority,
    tenant,
    affinity: ownerOf === undefined ? affinity : { ownerOf },
    nodeId,
    itemTimeoutMs,
    timeoutMs: timeoutOf(call) ?? (streamsResponses(call) ? undefined : AMPLE_MS),
    signal: call.cancelMs === undefined ? undefined : call.controller.signal,
    metadata: { traceparent: traceparentOf(id), ...(!hasRequest && { id: String(id) }) },
    onResponseMetadata: call.hasMetadata ? () => undefined : undefined,
  });
  if (kind === 'all') {
    call.outcomes = await process.pool!.workers.callAllWorkers('Cache.clear', new Uint8Array(), 'tier=worker', options);
    return;
  }
  const source = streamsRequests(call) ? createSource(call) : undefined;
  const request = hasRequest ? createMessage(id, 0, source ? undefined : call.requestBytes) : undefined;
  const parameters = [request, source, { ...options, ...resumeOptions(call) }];
  if (call.broadcasts) return readOutcomes(history, call, invoke(process, call, parameters));
  if (streamsResponses(call)) return readResponses(history, call, invoke(process, call, parameters));
  checkMessage(
    history,
    await invoke<Promise<Message>>(process, call, parameters),
    createMessage(id, 0, call.responseBytes),
  );
}

async function readResponses(history: History, call: Call, responses: AsyncGenerator<Message, void>): Promise<void> {
  const { machine } = call.process;
  const hasLeft = planLeaving(call, responses);
  for await (const item of responses) {
    history.trace(`call ${call.id} gets item ${item.index}`);
    call.firstItemAt = Math.min(call.firstItemAt, history.now);
    checkMessage(history, item, createMessage(call.id, call.received++, call.responseBytes));
    if (call.received === call.breaksAfter) return;
    await machine.sleep(call.readMs);
    call.lastReadAt = history.now;
  }
  if (!hasLeft()) checkLength(history, call, { side: 'response', items: call.received });
}

type Outcome = WorkerOutcome<Message>;

async function readOutcomes(
  history: History,
  call: Call,
  result: Promise<Outcome[]> | AsyncGenerator<Outcome, void>,
): Promise<void> {
  const parts: Part[] = [];
  call.parts = parts;
  const isStream = Symbol.asyncIterator in result;
  const hasLeft = isStream ? planLeaving(call, result) : () => false;
  for await (const outcome of isStream ? result : await result) {
    const { nodeId } = outcome.worker;
    history.trace(
      `call ${call.id} gets from ${nodeId}: ${outcome.ok ? `item ${outcome.value.index}` : outcome.error.message}`,
    );
    // Only the items of a stream continue a part. Any other outcome of the same worker is one too many.
    const open = isStream ? parts.find((part) => part.nodeId === nodeId && part.error === undefined) : undefined;
    const part: Part = open ?? { nodeId, received: 0, firstItemAt: NEVER };
    if (open === undefined) parts.push(part);
    if (outcome.ok) checkMessage(history, outcome.value, createMessage(call.id, part.received++, call.responseBytes));
    else part.error = outcome.error;
    if (!isStream) continue;
    if (outcome.ok) part.firstItemAt = Math.min(part.firstItemAt, history.now);
    if (part.received === call.breaksAfter) return;
    await call.process.machine.sleep(call.readMs);
    call.lastReadAt = history.now;
  }
  call.isComplete = !hasLeft();
  if (!isStream || hasLeft()) return;
  for (const { error, received } of parts)
    if (error === undefined) checkLength(history, call, { side: 'response', items: received });
}

/** Ends the stream at the call's `leaveMs`. Returns a function that tells whether that has happened. */
function planLeaving({ process, leaveMs }: Call, stream: AsyncGenerator<unknown, void>): () => boolean {
  let hasLeft = false;
  if (leaveMs !== undefined)
    process.machine.clock.schedule(leaveMs, () => {
      hasLeft = true;
      void stream.return();
    });
  return () => hasLeft;
}

/** As in docs/how-to/files.md, a duplex call resumes with the same source, and its handler skips what the caller has. */
function resumeOptions(call: Call): object {
  function rest(request: object, index: number): object {
    if (call.kind === 'download') return createMessage(call.id, index, call.requestBytes);
    return call.kind === 'duplex' ? { ...request, input: createMessage(call.id, index) } : request;
  }
  function restart(request: object): object {
    call.received = 0;
    return request;
  }
  if (call.resume === 'resume') return { resume: (request: object, last: Message) => rest(request, last.index + 1) };
  if (call.resume === 'resumeFrom')
    return { resumeFrom: (request: object, items: Message[]) => rest(request, items.length) };
  return call.resume === 'fromStart' ? { resume: restart } : {};
}

function createSource(call: Call): unknown {
  async function* items(): AsyncGenerator<Message> {
    call.openSources++;
    try {
      for (let index = 0; index < call.items; index++) {
        await call.process.machine.sleep(call.sourceMs);
        if (index === call.sourceFailsAfter) throw new Error('the disk failed');
        yield createItem(call, 'request', index);
      }
    } finally {
      call.openSources--;
    }
  }
  const sources = {
    array: () => Array.from({ length: call.items }, (_, index) => createItem(call, 'request', index)),
    function: () => items,
    generator: () => items(),
    node: () => Readable.from(items()),
    web: () => ReadableStream.from(items()),
  };
  return sources[call.source ?? 'array']();
}
