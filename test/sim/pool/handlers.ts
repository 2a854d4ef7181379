import { Readable } from 'node:stream';
import { batched, type CallContext, metadataText, RpcError, type ServiceRegistration } from '../../../src/index.ts';
import { checkAddress } from './address-rules.ts';
import {
  checkLength,
  checkMessage,
  createItem,
  createMessage,
  type Input,
  implement,
  invoke,
  type Message,
  traceparentOf,
} from './contract.ts';
import { type Call, type History, NEVER, type Process, type Run } from './history.ts';
import { AMPLE_MS, streamsResponses } from './plan.ts';
import { checkReadiness } from './routing-rules.ts';
import { checkSlots } from './slot-rules.ts';

/** The user's code in a worker, a mailer or a front. It behaves as each call's plan says, and records its runs. */
export class PlannedHandlers {
  readonly #history: History;
  readonly #process: Process;
  readonly #workInBatch = batched({ maxItems: 3, maxWaitMs: 10 }, (jobs: readonly Job[]) =>
    Promise.all(jobs.map((job) => this.#work(job, 0).catch((error: Error) => error))),
  );

  constructor(history: History, process: Process) {
    this.#history = history;
    this.#process = process;
  }

  service(): ServiceRegistration {
    const { tier, returnsNodeStream } = this.#process.plan;
    return implement(tier, {
      respond: (input) => this.#respond(input),
      produce: (input) =>
        returnsNodeStream && !input.items
          ? Readable.from(this.#produce(input), { highWaterMark: 1 })
          : this.#produce(input),
    });
  }

  /** The target of `callAllWorkers`, which belongs to another service. */
  async clearCache(context: CallContext): Promise<Uint8Array> {
    const { run } = this.#begin({ context });
    try {
      await this.#process.machine.sleep(run.call.workMs, context.signal);
    } finally {
      await this.#end(run);
    }
    return new Uint8Array();
  }

  async #respond(input: Input): Promise<Message> {
    const job = this.#begin(input);
    const { call } = job.run;
    try {
      if (this.#process.plan.tier === 'front') return await this.#passOn<Promise<Message>>(job);
      for await (const index of this.#indexes(job)) if (index + 1 === call.respondsAfter) break;
      await (call.kind === 'batch' ? this.#workInBatch(job, job.context) : this.#work(job, 0));
      return createItem(call, 'response', 0);
    } catch (error) {
      throw this.#noteError(call, error);
    } finally {
      await this.#end(job.run);
    }
  }

  async *#produce(input: Input): AsyncGenerator<Message> {
    const job = this.#begin(input);
    const { call } = job.run;
    const firstIndex = job.request?.index ?? call.received;
    try {
      if (this.#process.plan.tier === 'front') return yield* this.#passOn<AsyncIterable<Message>>(job);
      for await (const index of this.#indexes(job)) {
        if (index < firstIndex) continue;
        await this.#work(job, index);
        yield createItem(call, 'response', index);
      }
    } catch (error) {
      throw this.#noteError(call, error);
    } finally {
      await this.#end(job.run);
    }
  }

  #passOn<Result>({ run: { call }, request, items, context }: Job): Result {
    const metadata = { id: String(call.id), traceparent: traceparentOf(call.id) };
    const options = { ...context.callOptions({ metadata }), idempotent: call.idempotent };
    return invoke(this.#process, call, [request, items, options]);
  }

  /** Records why a front has failed, because its caller does not learn that. Returns the error. */
  #noteError(call: Call, error: unknown): unknown {
    if (this.#process.plan.tier === 'front' && error instanceof RpcError) call.frontErrors.push(error);
    return error;
  }

  /** Counts through the call's items, and reads one of the upload for each, if there is one. */
  async *#indexes({ run: { call }, items }: Job): AsyncGenerator<number> {
    if (items === undefined) return yield* Array(call.items).keys();
    let index = 0;
    for await (const item of items) {
      checkMessage(this.#history, item, createMessage(call.id, index, call.requestBytes));
      yield index++;
    }
    checkLength(this.#history, call, { side: 'request', items: index });
  }

  async #work({ run, context }: Job, index: number): Promise<void> {
    const { call } = run;
    const { machine, sickUntil, stuckUntil } = this.#process;
    const { now } = this.#history;
    run.wasSick = now < sickUntil;
    if (run.wasSick) throw new RpcError('UNAVAILABLE', 'the GPU is gone');
    if (now < stuckUntil) await machine.sleep(stuckUntil - now, context.signal);
    await machine.sleep(call.workMs, call.ignoresSignal ? undefined : context.signal);
    if (call.movesAtClose && call.resume && call.idempotent) context.closing.throwIfAborted();
    // A handler that misbehaves does so in the middle of its stream.
    if (streamsResponses(call) && index !== Math.floor(call.items / 2)) return;
    if (call.handler === 'throws' || call.runs.length > ENDLESS_RUNS) throw new Error('a bug in the handler');
    if (
      call.handler === undefined ||
      (call.handler === 'unavailableOnce' && call.runs.some(({ hasFailed }) => hasFailed))
    )
      return;
    run.hasFailed = true;
    if (call.handler === 'hangs') await machine.sleep(10 * AMPLE_MS, context.signal);
    throw new RpcError('UNAVAILABLE', 'the storage is down');
  }

  #begin(input: Input): Job {
    const { request, items, context } = input;
    const history = this.#history;
    const process = this.#process;
    const call = history.calls.get(request?.id ?? Number(metadataText(context.metadata, 'id')))!;
    if (request)
      checkMessage(history, request, createMessage(call.id, request.index, items ? undefined : call.requestBytes));
    if (call.hasMetadata) context.setResponseMetadata({ by: process.name });
    const abortedAt = context.signal.aborted ? history.now : NEVER;
    const run: Run = {
      process,
      call,
      startedAt: history.now,
      abortedAt,
      endedAt: NEVER,
      hasFailed: false,
      wasSick: false,
    };
    context.signal.addEventListener('abort', () => {
      run.abortedAt = history.now;
    });
    call.runs.push(run);
    process.runs.add(run);
    process.busyAt = history.now;
    history.trace(`  ${process.name} runs ${call.id}`);
    checkSlots(history, run);
    checkReadiness(history, run);
    checkAddress(history, run);
    return { ...input, run };
  }

  async #end(run: Run): Promise<void> {
    run.endedAt = this.#history.now;
    if (run.call.cleanUpMs) await this.#process.machine.sleep(run.call.cleanUpMs);
    this.#process.runs.delete(run);
    this.#history.trace(`  ${this.#process.name} ends ${run.call.id}`);
  }
}

interface Job extends Input {
  readonly run: Run;
}

/** After so many runs, the handler ends a call that would be retried for ever. */
const ENDLESS_RUNS = 60;
