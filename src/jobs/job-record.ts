// A job as Redis holds it. `job-script.lua` writes these fields, and has the table of the states.
import type { ErrorCode } from '../base/errors/codes.ts';
import type { JobState } from './job-methods.ts';

/** The version of a job's record. A process leaves the jobs of a higher version alone. */
export const RECORD_FORMAT = 1;

/** The JSON in a job's field `record`. */
export interface JobRecord {
  readonly id: string;
  readonly tenant: string;
  /** The stored name of the user who owns the job. The records of 0.10.0 have none. */
  readonly user?: string;
  readonly state: JobState;
  /** Set while the run of a running job waits for a worker. Callers then see the job as waiting. */
  readonly lacksWorker?: true;
  readonly submittedAt: number;
  readonly startedAt?: number;
  readonly endedAt?: number;
  /** Names the definition of the method with which the job was submitted. */
  readonly fingerprint: string;
  /** The name of the upload, or an empty string. */
  readonly file: string;
  /** The number of stored items. */
  readonly items: number;
  /** The number of items that the job had when its handler last started. */
  readonly firstItemOfRun?: number;
  readonly code?: ErrorCode;
  /** Identifies the job's current ticket. A job that was held from the start has none. */
  readonly score?: string;
  /** Set while a failed job keeps its call and its file for a retry. */
  readonly keepsCall?: true;
}

/** A job as a caller reads it. */
export interface StoredJob extends JobRecord {
  /** From 1 for a job that waits in Redis, and otherwise 0. */
  readonly position: number;
  /** Whether the job waits behind its tenant's cap, and not in the queue. */
  readonly isHeld: boolean;
  /** The packed label, which is missing or empty if the job has none. */
  readonly label: Buffer | null;
  /** The packed error of a job that has failed. */
  readonly error: Buffer | null | undefined;
  /** The encoded items that the read has asked for. A read returns only a few at a time. */
  readonly readItems: readonly Buffer[];
}

/** `readItems` has the job's result, if it has one. */
export interface JobWithCall extends StoredJob {
  /** Empty once neither `onEnd` nor a retry needs it. */
  readonly call: Buffer;
}

/** A job at the start of a run. */
export interface StartedJob extends JobRecord {
  /** Names this run. Redis accepts writes only from the job's current owner. */
  readonly owner: string;
  readonly call: Buffer;
  readonly lastItem: Buffer | undefined;
  /** The size of the stored items. */
  readonly bytes: number;
  /** How many workers and runners have died or vanished while they had the job. */
  readonly losses: number;
  /** How often the job has paused after an error of its handler, since it last advanced. */
  readonly pauses: number;
}

export function isOpen({ state }: Pick<JobRecord, 'state'>): boolean {
  return state === 'waiting' || state === 'running';
}
