// A ticket is a BullMQ job that only names one of our jobs. BullMQ decides which runner gets it, and
// when. A ticket whose job has ended, is held or has a newer ticket is void, and does nothing.
import type { Job, JobsOptions } from 'bullmq';

export interface Ticket {
  /** The id of the job. */
  readonly id: string;
  readonly tenant: string;
  /** The job's place in the queue. It changes each time the job enters the queue. */
  readonly score: string;
}

/** A ticket as the script returns it. */
export type NewTicket = [id: string, score: string, tenant: string, delayMs?: number];

export function toBullJob([id, score, tenant, delayMs = 0]: NewTicket): BullJob {
  const turn = Math.floor(Number(score) / TURN_SIZE);
  const opts = { jobId: ticketIdOf({ id, score }), priority: turn, delay: delayMs, removeOnComplete: true };
  return { name: 'job', data: tenant, opts };
}

export function fromBullJob({ id: ticketId = '', data: tenant }: Job<string>): Ticket {
  const [id = '', score = ''] = ticketId.split('-');
  return { id, tenant, score };
}

/** Returns BullMQ's id for the current ticket of a job. */
export function ticketIdOf({ id, score }: { readonly id: string; readonly score?: string }): string {
  return `${id}-${score}`;
}

interface BullJob {
  readonly name: string;
  readonly data: string;
  readonly opts: JobsOptions;
}

/** A score is a turn of the round-robin order times this number, plus a sequence number. */
const TURN_SIZE = 2 ** 32;
