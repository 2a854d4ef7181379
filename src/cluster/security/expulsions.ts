import { createHash } from 'node:crypto';
import { RpcError } from '../../base/errors/rpc-error.ts';
import { metadataText } from '../../rpc/wire/metadata.ts';

/** A node that was expelled, or readmitted after that. */
export interface Expulsion {
  readonly nodeId: string;
  /**
   * Higher than that of every decision known when this one was made. Of two decisions about a node,
   * the higher version counts.
   */
  readonly version: number;
  /** False after a readmission. */
  readonly isExpelled: boolean;
  /** For people. */
  readonly reason: string;
  /** SHA-256 fingerprints of up to 4 certificates that the node used, sorted. */
  readonly fingerprints: readonly string[];
  /**
   * Those that other nodes use too. They are not refused, because they do not identify the node.
   */
  readonly shared: readonly string[];
  /**
   * Whether the node that has this entry vouches for it: it was decided there, or two other nodes
   * vouch for it.
   */
  readonly isVouchedFor: boolean;
}

/** Merges two lists. The order of merges does not matter, so all nodes end with the same list. */
export function mergeExpulsions(a: readonly Expulsion[], b: readonly Expulsion[]): readonly Expulsion[] {
  if (b.length === 0) return a;
  const byNode = new Map(a.map((expulsion) => [expulsion.nodeId, expulsion]));
  for (const expulsion of b) {
    const held = byNode.get(expulsion.nodeId);
    byNode.set(expulsion.nodeId, held ? mergeExpulsion(held, expulsion) : expulsion);
  }
  if (byNode.size <= MAX_KEPT_EXPULSIONS) return [...byNode.values()].sort(newestFirst);
  // Readmissions are forgotten first: dropping an expulsion would let that node back in. Then what
  // may be made up, with any version.
  const worthOf = ({ isExpelled, isVouchedFor }: Expulsion): number => (isExpelled ? 1 + Number(isVouchedFor) : 0);
  const byWorth = [...byNode.values()].sort((x, y) => worthOf(y) - worthOf(x) || newestFirst(x, y));
  return byWorth.slice(0, MAX_KEPT_EXPULSIONS).sort(newestFirst);
}

/** Merges two entries about the same node. */
export function mergeExpulsion(a: Expulsion, b: Expulsion): Expulsion {
  if (a.version !== b.version) return a.version > b.version ? a : b;
  const [winner, loser] = compareAtOneVersion(a, b) >= 0 ? [a, b] : [b, a];
  return {
    ...winner,
    fingerprints: union(a.fingerprints, b.fingerprints),
    shared: union(a.shared, b.shared),
    isVouchedFor: winner.isVouchedFor || (loser.isVouchedFor && loser.isExpelled === winner.isExpelled),
  };
}

/**
 * The expulsions of nodes with this name, or with a certificate that only the expelled node is said
 * to have used.
 */
export function findExpulsions(
  expulsions: readonly Expulsion[],
  peer: { readonly nodeId: string | undefined; readonly fingerprint: string | undefined },
): readonly Expulsion[] {
  return expulsions.filter(({ nodeId, isExpelled, fingerprints, shared }) => {
    if (!isExpelled || nodeId === peer.nodeId) return isExpelled;
    return (
      peer.fingerprint !== undefined && fingerprints.includes(peer.fingerprint) && !shared.includes(peer.fingerprint)
    );
  });
}

/**
 * Whether another node, with the list `theirs`, expels all nodes for whose expulsion this one
 * vouches.
 */
export function isFollowed(ours: readonly Expulsion[], theirs: readonly Expulsion[]): boolean {
  const expelled = new Set(theirs.filter(({ isExpelled }) => isExpelled).map(({ nodeId }) => nodeId));
  return ours.every(({ nodeId, isExpelled, isVouchedFor }) => !isExpelled || !isVouchedFor || expelled.has(nodeId));
}

/**
 * A version higher than all in the list. It follows the minutes since 1970, so that the later
 * decision wins when a partition heals.
 */
export function nextVersion(expulsions: readonly Expulsion[], wallNow: number): number {
  return expulsions.reduce(
    (next, { version }) => Math.max(next, version + 1),
    Math.max(1, Math.floor(wallNow / 60_000)),
  );
}

/**
 * A hash of the expelled nodes; empty when there are none. A gossip key remembers the one it was
 * made for.
 */
export function coverOf(expulsions: readonly Expulsion[]): string {
  const expelled = expulsions
    .filter(({ isExpelled }) => isExpelled)
    .map(({ nodeId, version }) => JSON.stringify([nodeId, version]));
  if (expelled.length === 0) return '';
  return createHash('sha256').update(expelled.sort().join('\n')).digest('hex').slice(0, COVER_CHARACTERS);
}

function compareAtOneVersion(a: Expulsion, b: Expulsion): number {
  if (a.isExpelled !== b.isExpelled) return a.isExpelled ? 1 : -1;
  return compareText(a.reason, b.reason);
}

function newestFirst(a: Expulsion, b: Expulsion): number {
  return b.version - a.version || compareText(a.nodeId, b.nodeId);
}

function compareText(a: string, b: string): number {
  return a === b ? 0 : a < b ? -1 : 1;
}

function union(a: readonly string[], b: readonly string[]): readonly string[] {
  return [...new Set([...a, ...b])].sort().slice(0, MAX_FINGERPRINTS);
}

/**
 * Most expulsions that a node vouches for, and most that it follows without that: the list travels
 * with every exchange of views.
 */
export const MAX_EXPELLED = 128;
/** Most entries, including readmissions and what both sides of a partition decided. */
export const MAX_KEPT_EXPULSIONS = 256;
/** Most certificates for one node. */
export const MAX_FINGERPRINTS = 4;
export const MAX_REASON_CHARACTERS = 200;
/** Hexadecimal digits. */
export const COVER_CHARACTERS = 32;

/**
 * The certificates that nodes used when they called this one, so that an expelled node can be
 * refused by its certificate too.
 */
export class CertificateBook {
  /** The last few of each node, newest last. */
  readonly #byNode = new Map<string, readonly string[]>();
  readonly #ownNodeId: string;
  readonly #ownFingerprint: () => string | undefined;

  constructor(ownNodeId: string, ownFingerprint: () => string | undefined) {
    this.#ownNodeId = ownNodeId;
    this.#ownFingerprint = ownFingerprint;
  }

  note(nodeId: string, fingerprint: string): void {
    const shown = this.of(nodeId);
    if (nodeId === this.#ownNodeId || shown.at(-1) === fingerprint) return;
    this.#byNode.delete(nodeId);
    this.#byNode.set(nodeId, [...shown.filter((other) => other !== fingerprint), fingerprint].slice(-MAX_FINGERPRINTS));
    if (this.#byNode.size <= MAX_NODES) return;
    const oldest = this.#byNode.keys().next();
    if (!oldest.done) this.#byNode.delete(oldest.value);
  }

  /** The last few certificates of a node, newest last. */
  of(nodeId: string): readonly string[] {
    return this.#byNode.get(nodeId) ?? [];
  }

  /** Whether a node other than `nodeId` uses the certificate. */
  isShownByOther(fingerprint: string, nodeId: string): boolean {
    if (this.#ownNodeId !== nodeId && this.#ownFingerprint() === fingerprint) return true;
    for (const [other, shown] of this.#byNode) if (other !== nodeId && shown.includes(fingerprint)) return true;
    return false;
  }
}

/** More than a cluster has members. */
const MAX_NODES = 20_000;

/** The error for calls of an expelled node. Its metadata identifies the expulsion. */
export function expelledError({ nodeId, version, reason }: Pick<Expulsion, 'nodeId' | 'version' | 'reason'>): RpcError {
  const why = reason === '' ? '' : `: ${reason}`;
  return new RpcError('PERMISSION_DENIED', `Node ${JSON.stringify(nodeId)} was expelled from the cluster${why}`, {
    metadata: { [VERSION_KEY]: String(version), [REASON_KEY]: Buffer.from(reason) },
  });
}

/** The same error for the program of the expelled node, with `details.reason`. */
export function asExpelled(error: RpcError): RpcError {
  return new RpcError(error.code, error.message, {
    metadata: error.metadata,
    details: { reason: 'expelled' },
    cause: error,
  });
}

/**
 * The expulsion in an {@link expelledError} that another node returned; undefined for any other
 * error.
 */
export function expulsionIn(error: RpcError): Pick<Expulsion, 'version' | 'reason'> | undefined {
  const { code, metadata } = error;
  if (code !== 'PERMISSION_DENIED') return undefined;
  const version = Number(metadataText(metadata, VERSION_KEY) ?? Number.NaN);
  if (!Number.isSafeInteger(version)) return undefined;
  const reason = metadata[REASON_KEY];
  return {
    version,
    reason: reason instanceof Uint8Array ? Buffer.from(reason).toString().slice(0, MAX_REASON_CHARACTERS) : '',
  };
}

const VERSION_KEY = 'rpcnet-expulsion';
const REASON_KEY = 'rpcnet-expulsion-reason';
