import { createHash } from 'node:crypto';
import { RpcError } from '../../base/errors/rpc-error.ts';
import { keepRecent } from '../../base/util/lists.ts';
import { metadataText } from '../../rpc/wire/metadata.ts';

/** The decision to expel (ban) a node from the cluster, or to readmit it afterwards. */
export interface Expulsion {
  readonly nodeId: string;
  /**
   * Orders the decisions about a node: the decision with the higher version wins. A new decision
   * gets a higher version than every decision known at that time.
   */
  readonly version: number;
  /** False after a readmission. */
  readonly isExpelled: boolean;
  /** A free text for operators. */
  readonly reason: string;
  /** SHA-256 fingerprints of up to 4 certificates that the node used, sorted. */
  readonly fingerprints: readonly string[];
  /**
   * The fingerprints that other nodes use too. These certificates are not refused, because they do
   * not identify the expelled node.
   */
  readonly shared: readonly string[];
  /**
   * Whether the node that holds this entry confirms it. A node confirms a decision that it has made
   * itself, or that two other nodes confirm.
   */
  readonly isConfirmed: boolean;
}

/** Merges two lists. The order of merges does not matter, so all nodes end with the same list. */
export function mergeExpulsions(a: readonly Expulsion[], b: readonly Expulsion[]): readonly Expulsion[] {
  if (b.length === 0) return a;
  const expulsionsByNode = new Map(a.map((expulsion) => [expulsion.nodeId, expulsion]));
  for (const expulsion of b) {
    const existingExpulsion = expulsionsByNode.get(expulsion.nodeId);
    expulsionsByNode.set(
      expulsion.nodeId,
      existingExpulsion ? mergeExpulsion(existingExpulsion, expulsion) : expulsion,
    );
  }
  if (expulsionsByNode.size <= MAX_KEPT_EXPULSIONS) return [...expulsionsByNode.values()].sort(newestFirst);
  // The list is too long. Drop readmissions first, because dropping an expulsion would let that
  // node back in. Then drop unconfirmed expulsions, which an attacker can invent with any version.
  const priorityOf = ({ isExpelled, isConfirmed }: Expulsion): number => (isExpelled ? 1 + Number(isConfirmed) : 0);
  const sortedExpulsions = [...expulsionsByNode.values()].sort(
    (x, y) => priorityOf(y) - priorityOf(x) || newestFirst(x, y),
  );
  return sortedExpulsions.slice(0, MAX_KEPT_EXPULSIONS).sort(newestFirst);
}

/** Merges two entries about the same node. */
export function mergeExpulsion(a: Expulsion, b: Expulsion): Expulsion {
  if (a.version !== b.version) return a.version > b.version ? a : b;
  const [winner, loser] = compareAtOneVersion(a, b) >= 0 ? [a, b] : [b, a];
  return {
    ...winner,
    fingerprints: mergeFingerprints(a.fingerprints, b.fingerprints),
    shared: mergeFingerprints(a.shared, b.shared),
    isConfirmed: winner.isConfirmed || (loser.isConfirmed && loser.isExpelled === winner.isExpelled),
  };
}

/**
 * Returns the expulsions that match a peer, either by its name or by a certificate that only the
 * expelled node is known to have used.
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
 * Whether a peer with the list `theirs` has accepted every expulsion that the local node confirms.
 */
export function isFollowed(ours: readonly Expulsion[], theirs: readonly Expulsion[]): boolean {
  const expelledIds = new Set(theirs.filter(({ isExpelled }) => isExpelled).map(({ nodeId }) => nodeId));
  return ours.every(({ nodeId, isExpelled, isConfirmed }) => !isExpelled || !isConfirmed || expelledIds.has(nodeId));
}

/**
 * Returns a version higher than all versions in the list. It is at least the number of minutes
 * since 1970, so that the later decision wins when a partition heals.
 */
export function nextVersion(expulsions: readonly Expulsion[], wallNow: number): number {
  return expulsions.reduce(
    (next, { version }) => Math.max(next, version + 1),
    Math.max(1, Math.floor(wallNow / 60_000)),
  );
}

/**
 * Returns a hash of the set of expelled nodes, or an empty string if there are none. Each gossip
 * key stores the hash from the time of its creation, so a different hash shows that the key must be
 * replaced.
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

function mergeFingerprints(a: readonly string[], b: readonly string[]): readonly string[] {
  return [...new Set([...a, ...b])].sort().slice(0, MAX_FINGERPRINTS);
}

/**
 * The maximum number of confirmed expulsions, and also of unconfirmed expulsions. The list must
 * stay short, because it is sent with every exchange of membership lists.
 */
export const MAX_EXPELLED = 128;
/**
 * The maximum length of the list, including readmissions and the decisions of both sides of a
 * partition.
 */
export const MAX_KEPT_EXPULSIONS = 256;
/** The maximum number of certificates that are remembered for one node. */
export const MAX_FINGERPRINTS = 4;
export const MAX_REASON_CHARACTERS = 200;
/** The length of the hash that {@link coverOf} returns, in hexadecimal digits. */
export const COVER_CHARACTERS = 32;

/**
 * Remembers the certificates that nodes have presented to the local node, so that an expelled node
 * can be refused by its certificate as well as by its name.
 */
export class CertificateBook {
  /** The last few certificate fingerprints of each node, newest last. */
  readonly #fingerprintsByNode = new Map<string, readonly string[]>();
  readonly #ownNodeId: string;
  readonly #ownFingerprint: () => string | undefined;

  constructor(ownNodeId: string, ownFingerprint: () => string | undefined) {
    this.#ownNodeId = ownNodeId;
    this.#ownFingerprint = ownFingerprint;
  }

  record(nodeId: string, fingerprint: string): void {
    const knownFingerprints = this.of(nodeId);
    if (nodeId === this.#ownNodeId || knownFingerprints.at(-1) === fingerprint) return;
    const value = [...knownFingerprints.filter((other) => other !== fingerprint), fingerprint].slice(-MAX_FINGERPRINTS);
    keepRecent(this.#fingerprintsByNode, { key: nodeId, value, limit: MAX_TRACKED_NODES });
  }

  of(nodeId: string): readonly string[] {
    return this.#fingerprintsByNode.get(nodeId) ?? [];
  }

  isShownByOther(fingerprint: string, nodeId: string): boolean {
    if (this.#ownNodeId !== nodeId && this.#ownFingerprint() === fingerprint) return true;
    for (const [otherNodeId, fingerprints] of this.#fingerprintsByNode)
      if (otherNodeId !== nodeId && fingerprints.includes(fingerprint)) return true;
    return false;
  }
}

/** Limits the memory for remembered certificates. This is more nodes than a cluster has members. */
const MAX_TRACKED_NODES = 20_000;

/** The error for calls of an expelled node. Its metadata identifies the expulsion. */
export function expelledError({ nodeId, version, reason }: Pick<Expulsion, 'nodeId' | 'version' | 'reason'>): RpcError {
  const reasonSuffix = reason === '' ? '' : `: ${reason}`;
  return new RpcError(
    'PERMISSION_DENIED',
    `Node ${JSON.stringify(nodeId)} was expelled from the cluster${reasonSuffix}`,
    {
      metadata: { [EXPULSION_VERSION_KEY]: String(version), [EXPULSION_REASON_KEY]: Buffer.from(reason) },
    },
  );
}

/**
 * Converts a peer's refusal into the error for the expelled node's own program, which has
 * `details.reason` set to `expelled`.
 */
export function asExpelled(error: RpcError): RpcError {
  return new RpcError(error.code, error.message, {
    metadata: error.metadata,
    details: { reason: 'expelled' },
    cause: error,
  });
}

/**
 * Extracts the expulsion from an {@link expelledError} that another node has returned. Returns
 * undefined for any other error.
 */
export function expulsionIn(error: RpcError): Pick<Expulsion, 'version' | 'reason'> | undefined {
  const { code, metadata } = error;
  if (code !== 'PERMISSION_DENIED') return undefined;
  const version = Number(metadataText(metadata, EXPULSION_VERSION_KEY) ?? Number.NaN);
  if (!Number.isSafeInteger(version)) return undefined;
  const reason = metadata[EXPULSION_REASON_KEY];
  return {
    version,
    reason: reason instanceof Uint8Array ? Buffer.from(reason).toString().slice(0, MAX_REASON_CHARACTERS) : '',
  };
}

const EXPULSION_VERSION_KEY = 'rpcnet-expulsion';
const EXPULSION_REASON_KEY = 'rpcnet-expulsion-reason';
