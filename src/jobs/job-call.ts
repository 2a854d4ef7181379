// Turns a stored job back into the request and the options of a call to a worker.
import { isDeepStrictEqual } from 'node:util';
import type { CallOptions } from '../rpc/calls/channel.ts';
import { withIdentity, withJobId } from '../rpc/calls/identity.ts';
import { withParameters } from '../rpc/calls/upload.ts';
import { streamsRequests } from '../rpc/streams/iteration.ts';
import type { StreamSource } from '../rpc/streams/request-source.ts';
import { DEFAULT_MAX_METADATA_BYTES } from '../rpc/wire/frame.ts';
import { checkMetadata, type Metadata } from '../rpc/wire/metadata.ts';
import { openFile } from './job-files.ts';
import type { JobSettings } from './job-options.ts';
import type { StartedJob } from './job-record.ts';
import { decode, readParameters, type StoredCall, toRawRequest, unpackCall } from './stored-call.ts';

export class JobCall {
  readonly #settings: JobSettings;
  readonly #job: StartedJob;
  readonly #stored: StoredCall;
  readonly #file: StreamSource<Uint8Array> | undefined;

  /** @throws RpcError `DATA_LOSS` if the job's upload is missing */
  static async open(settings: JobSettings, job: StartedJob): Promise<JobCall> {
    return new JobCall(settings, job, job.file ? await openFile(settings.folder, job.file) : undefined);
  }

  private constructor(settings: JobSettings, job: StartedJob, file: StreamSource<Uint8Array> | undefined) {
    this.#settings = settings;
    this.#job = job;
    this.#stored = unpackCall(job.call);
    this.#file = file;
  }

  /** Returns the request as it was submitted. */
  firstRequest(): unknown {
    return this.#withFile(toRawRequest(this.#settings.method, this.#stored.request));
  }

  /** Returns the request that the option `resume` makes for the rest of the job's stream. */
  async requestAfter(lastItem: Uint8Array, itemCount: number): Promise<unknown> {
    return this.#withFile(await this.#parametersAfter(lastItem, itemCount));
  }

  /**
   * Whether `resume` asks for something else after this item than at the start of the run. Items
   * alone show no progress, because a job that starts again from the beginning has items too.
   */
  async hasAdvanced(lastItem: Uint8Array, itemCount: number): Promise<boolean> {
    const job = this.#job;
    const atStart = job.lastItem ? await this.#parametersAfter(job.lastItem, job.items) : this.#submittedParameters();
    const next = await this.#parametersAfter(lastItem, itemCount);
    // If `resume` adds a fresh value each time, such as a token, a difference shows nothing.
    const isRepeatable = isDeepStrictEqual(next, await this.#parametersAfter(lastItem, itemCount));
    return isRepeatable && !isDeepStrictEqual(next, atStart);
  }

  options(nodeId: string | undefined): CallOptions {
    const { method, timeoutMs } = this.#settings;
    const { user } = this.#stored;
    const identity = { tenant: JSON.parse(this.#job.tenant), ...(user && { user }) };
    // The owner of a key is found without a name, also if it is this node.
    const namesWorker = nodeId !== undefined && !method.ownerOf;
    return { timeoutMs, metadata: this.#metadata(identity), ...identity, ...(namesWorker && { nodeId }) };
  }

  /**
   * Adds the job's id to its metadata. 0.10.0 has stored jobs whose metadata leaves no room for the
   * id. Its records name no user, and such a job runs without the id instead of failing.
   */
  #metadata(identity: CallOptions): Metadata {
    const withId = withJobId(this.#stored.metadata, this.#job.id);
    if (this.#job.user !== undefined) return withId;
    try {
      checkMetadata(withIdentity(withId, identity), DEFAULT_MAX_METADATA_BYTES);
      return withId;
    } catch {
      return this.#stored.metadata;
    }
  }

  #submittedParameters(): unknown {
    return readParameters(this.#settings.method, this.#stored.request);
  }

  async #parametersAfter(lastItem: Uint8Array, itemCount: number): Promise<unknown> {
    const { method, resume } = this.#settings;
    return resume?.(this.#submittedParameters(), await decode(method.response, lastItem), itemCount);
  }

  #withFile(parameters: unknown): unknown {
    const { method } = this.#settings;
    if (method.upload) return withParameters(parameters, this.#file as StreamSource<Uint8Array>);
    return streamsRequests(method) ? this.#file : parameters;
  }
}
