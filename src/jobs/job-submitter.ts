// Turns a submission or a retry into exactly one stored job. The job's id is chosen before Redis
// is asked, and storing the same id or key again returns the same job, so the command can be
// repeated.
import { createHash, type Hash, randomUUID } from 'node:crypto';
import { CALLERS_OWN, withCause } from '../base/errors/causes.ts';
import { expectNames, expectRecord, expectText, invalidArgument } from '../base/errors/expect.ts';
import { RpcError } from '../base/errors/rpc-error.ts';
import { ByteWriter } from '../base/util/byte-writer.ts';
import { type User, withIdentity, withJobId } from '../rpc/calls/identity.ts';
import { abortError } from '../rpc/client/outgoing-call.ts';
import { countError } from '../rpc/meters/fault-causes.ts';
import { decodeRequest } from '../rpc/server/decode-request.ts';
import { streamsRequests } from '../rpc/streams/iteration.ts';
import { DEFAULT_MAX_METADATA_BYTES } from '../rpc/wire/frame.ts';
import { checkMetadata, type Metadata } from '../rpc/wire/metadata.ts';
import { ALL_USERS, type Caller, isSameUser, type JobCallOptions, shortHashOf, storedNameOf } from './job-access.ts';
import { isDiskFault, openFile, removeFile, type SaveOptions, saveFile } from './job-files.ts';
import { CALL_ID } from './job-methods.ts';
import type { JobSettings } from './job-options.ts';
import type { JobWithCall, StoredJob } from './job-record.ts';
import { type JobRedis, persist } from './job-redis.ts';
import { type JobStore, type NewJob, unless } from './job-store.ts';
import { isReplyError } from './redis-connection.ts';
import { decode, pack, packLabel, type StoredCall, unpackCall } from './stored-call.ts';

export interface SubmitOptions extends JobCallOptions {
  readonly key?: string | undefined;
  readonly metadata?: Metadata | undefined;
  readonly signal?: AbortSignal | undefined;
  readonly label?: unknown;
  readonly file?: unknown;
  readonly [CALL_ID]?: string | undefined;
}

export class JobSubmitter {
  readonly #settings: JobSettings;
  readonly #store: JobStore;
  readonly #redis: JobRedis;
  #isClosing = false;

  constructor(settings: JobSettings, store: JobStore, redis: JobRedis) {
    this.#settings = settings;
    this.#store = store;
    this.#redis = redis;
  }

  submit(request: unknown, options: SubmitOptions, caller: Caller): Promise<StoredJob> {
    return this.#count(this.#submit(request, options, caller));
  }

  /** Returns the successor of a failed job, and creates it if it does not exist yet. */
  retry(id: string, options: JobCallOptions, caller: Caller): Promise<StoredJob> {
    return this.#count(this.#retry(id, options, caller));
  }

  /** Stops repeating the commands that Redis has not answered. */
  close(): void {
    this.#isClosing = true;
  }

  async #count(submission: Promise<StoredJob>): Promise<StoredJob> {
    try {
      const job = await submission;
      this.#settings.submissions.count(undefined);
      return job;
    } catch (thrown) {
      const error = RpcError.from(thrown);
      if (countError(this.#settings.submissions, error)) this.#settings.counts.failedSubmissions++;
      throw error;
    }
  }

  async #submit(request: unknown, options: SubmitOptions, caller: Caller): Promise<StoredJob> {
    const { method } = this.#settings;
    const { key, signal, user } = options;
    const takesFile = streamsRequests(method);
    expectNames('', options, takesFile ? UPLOAD_OPTIONS : SUBMIT_OPTIONS);
    if (key !== undefined) expectText('key', key);
    if (signal !== undefined && typeof signal?.aborted !== 'boolean')
      throw invalidArgument('signal', 'an AbortSignal', signal);

    const bytes = this.#encodeRequest(request);
    const call = this.#packCall({ request: bytes, metadata: this.#metadataToStore(options), user }, options);
    const label = packLabel(options.label);
    await this.#expectValidRequest(bytes);
    await this.#redis.expectFit();

    const keyId = keyIdOf(options, caller, method.name);
    const id = randomUUID().replaceAll('-', '');
    // The digest tells a repeated submission from another one with the same key.
    const hash: Hash | undefined = keyId === undefined ? undefined : createHash('sha256').update(bytes);
    const file = takesFile ? await this.#saveUpload(options, { id, hash }) : '';
    const digest = hash?.digest('hex') ?? '';
    const job = { id, keyId, user: storedNameOf(user), digest, fingerprint: method.fingerprint, file, call, label };
    return this.#storeJob(job, caller, { signal, hasKey: key !== undefined });
  }

  async #retry(id: string, options: JobCallOptions, caller: Caller): Promise<StoredJob> {
    const failed = await this.#store.readWithCall(id, caller);
    if (failed.state !== 'failed')
      throw new RpcError('FAILED_PRECONDITION', `Only a failed job can be retried, and this one is ${failed.state}`);
    // The time is part of the id, because 0.11.0 gives a key the same id after its job has expired.
    const nextId = shortHashOf([caller.tenant, 'retry', id, failed.submittedAt]);
    const tenantWide = { tenant: caller.tenant, viewer: ALL_USERS };
    const readSuccessor = (): Promise<StoredJob | undefined> =>
      unless('NOT_FOUND', this.#store.read(nextId, tenantWide));

    let successor = await readSuccessor();
    try {
      successor ??= await this.#submitAgain(failed, nextId, options);
    } catch (error) {
      // A concurrent retry may have created the successor, and removed the file during our copy.
      successor = await readSuccessor();
      if (successor === undefined) throw error;
    }
    await this.#store.recordRetry(failed);
    await removeFile(this.#settings.folder, failed.file);
    return successor;
  }

  async #saveUpload({ file, signal }: SubmitOptions, { id, hash }: SaveOptions): Promise<string> {
    const { method, folder, host } = this.#settings;
    try {
      return await saveFile(folder, file, { id, hash, limits: { clock: host.runtime.clock, signal } });
    } catch (error) {
      if (signal?.aborted) throw withCause(abortError(`${method.name}.submit`, signal), CALLERS_OWN);
      // Any other error comes from the source, as when an upload breaks off or is too large.
      const cause = isDiskFault(error, folder) ? 'the folder of the uploads is unusable' : CALLERS_OWN;
      throw withCause(RpcError.from(error), cause);
    }
  }

  async #submitAgain(failed: JobWithCall, id: string, options: JobCallOptions): Promise<StoredJob> {
    const { folder } = this.#settings;
    if (!failed.keepsCall) throw new RpcError('FAILED_PRECONDITION', NOT_KEPT_ERROR);
    await this.#store.expectDefinition(failed.fingerprint);
    await this.#redis.expectFit();
    const stored = unpackCall(failed.call);
    // The owner may have gained or lost a role since the first submission.
    const user = isSameUser(options.user, stored.user) ? options.user : stored.user;
    const call = this.#packCall({ ...stored, user }, options);
    const file = failed.file && (await saveFile(folder, await openFile(folder, failed.file), { id }));
    const label = failed.label ?? packLabel(undefined);
    const job = { id, user: storedNameOf(user), digest: '', fingerprint: failed.fingerprint, file, call, label };
    return this.#storeJob(job, { tenant: failed.tenant, viewer: ALL_USERS }, { hasKey: true });
  }

  /** Stores a job whose file is on the disk, and removes that file unless a job may need it. */
  async #storeJob(job: NewJob, caller: Caller, { signal, hasKey }: StoreOptions): Promise<StoredJob> {
    const { method, folder } = this.#settings;
    let mayNeedFile = false;
    try {
      // If Redis is down or hangs already, this fails first, and it is certain that no job exists.
      await this.#redis.expectResponse();
      if (signal?.aborted) throw withCause(abortError(`${method.name}.submit`, signal), CALLERS_OWN);
      const stored = await this.#store.create(job, caller).catch((error: RpcError) => {
        mayNeedFile = isUnanswered(error);
        // With a key, the caller can safely try again, and so it decides how long to try.
        if (!mayNeedFile || hasKey) throw error;
        return this.#repeatUntilAnswered(job, caller, { signal, cause: error });
      });
      mayNeedFile = stored.file === job.file;
      return stored;
    } finally {
      if (!mayNeedFile) await removeFile(folder, job.file);
    }
  }

  /** Repeats `create` after its reply was lost, because only Redis knows whether the job exists. */
  async #repeatUntilAnswered(job: NewJob, caller: Caller, { signal, cause }: Doubt): Promise<StoredJob> {
    // Once the job could have expired, the same command would create a second one.
    const deadline = performance.now() + Math.min(MAX_DOUBT_MS, this.#settings.keepMs);
    const mayRepeat = (): boolean => performance.now() < deadline && !this.#isClosing && !signal?.aborted;
    const create = async (): Promise<StoredJob | undefined> => {
      await this.#redis.expectResponse();
      return mayRepeat() ? this.#store.create(job, caller) : undefined;
    };
    const stored = await unless('UNAVAILABLE', persist(create, mayRepeat));
    if (stored !== undefined) return stored;
    const message = `Redis has not said whether it has stored the job ${job.id}. Look for that job before you submit again`;
    throw new RpcError('UNKNOWN', message, { cause });
  }

  #encodeRequest(request: unknown): Buffer {
    const { method } = this.#settings;
    const writer = new ByteWriter(256);
    if (this.#hasRequest) method.request.encode(method.upload ? { $parameters: request } : request, writer);
    return writer.view();
  }

  /** Applies the method's schema now, so that a wrong request does not fail only at a worker. */
  async #expectValidRequest(bytes: Buffer): Promise<void> {
    const { method } = this.#settings;
    try {
      if (this.#hasRequest) await decode({ decode: (reader) => decodeRequest(method, reader) }, bytes);
    } catch (error) {
      // The original error would tell a server that its own call had not reached the handler.
      throw new RpcError('INVALID_ARGUMENT', RpcError.from(error).message);
    }
  }

  /** False for an upload without parameters. */
  get #hasRequest(): boolean {
    const { method } = this.#settings;
    return Boolean(method.upload) || !streamsRequests(method);
  }

  #metadataToStore({ metadata = {} }: SubmitOptions): Metadata {
    expectRecord('metadata', metadata);
    const isStored = (name: string): boolean =>
      !CREDENTIALS.includes(name) || this.#settings.storeHeaders.includes(name);
    return Object.fromEntries(Object.entries(metadata).filter(([name]) => isStored(name.toLowerCase())));
  }

  /** Checks the limits that the job's call will meet, and returns the bytes to store. */
  #packCall({ request, metadata, user }: CallToStore, { tenant }: JobCallOptions): Buffer {
    const { maxBytes } = this.#settings;
    const sentMetadata = withJobId(withIdentity(metadata, { tenant, ...(user && { user }) }), SAMPLE_ID);
    checkMetadata(sentMetadata, DEFAULT_MAX_METADATA_BYTES);
    const call = pack({ request, metadata, ...(user && { user }) });
    if (call.length <= maxBytes) return call;
    const message = `The request has ${call.length} bytes, which exceeds maxBytes (${maxBytes}): pass a file or a storage key`;
    throw withCause(new RpcError('RESOURCE_EXHAUSTED', message, { retryable: false }), CALLERS_OWN);
  }
}

type CallToStore = Omit<StoredCall, 'user'> & { readonly user: User | undefined };

interface StoreOptions {
  readonly signal?: AbortSignal | undefined;
  readonly hasKey: boolean;
}

interface Doubt {
  readonly signal: AbortSignal | undefined;
  readonly cause: RpcError;
}

/** Returns the hash that all copies of a submission share, if they can be recognized. */
function keyIdOf(options: SubmitOptions, { tenant }: Caller, methodName: string): string | undefined {
  const { key, user, [CALL_ID]: callId } = options;
  // A key is the tenant's, so that two colleagues cannot pay one invoice twice.
  if (key !== undefined) return shortHashOf([tenant, key]);
  return callId === undefined ? undefined : shortHashOf([tenant, methodName, storedNameOf(user), callId]);
}

/** Whether a command has failed without a reply from Redis, which may therefore have run it. */
function isUnanswered({ code, cause }: RpcError): boolean {
  return code === 'UNAVAILABLE' && !isReplyError(cause);
}

const SUBMIT_OPTIONS = { tenant: true, user: true, key: true, label: true, metadata: true, signal: true };
const UPLOAD_OPTIONS = { ...SUBMIT_OPTIONS, file: true };
const CREDENTIALS = ['authorization', 'proxy-authorization', 'cookie'];
/** Stands in for the job's id when the size of the metadata is checked. */
const SAMPLE_ID = '0'.repeat(32);
const NOT_KEPT_ERROR =
  'The job no longer has its request, because the runners lack keepFailed: true, or because its retry was removed. Submit it again';
const MAX_DOUBT_MS = 30_000;
