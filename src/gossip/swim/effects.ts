import type { JoinReply, TagsRequest } from './exchange.ts';
import type { NodeInfo, NodeState, Tags } from './node-info.ts';
import type { ServiceLoads } from './service-loads.ts';

/**
 * An action that the membership engine asks its caller to perform. The caller must carry out the
 * effects in the order in which the engine returns them.
 */
export type SwimEffect = SendEffect | TimerEffect | TellEffect | TraceEffect;

/**
 * The effects that send something to another node, as a datagram or over the reliable transport.
 */
type SendEffect =
  /**
   * Encrypt the bytes, and send them as one datagram to the gossip address `to`. The engine does
   * not use the bytes again.
   */
  | { readonly kind: 'sendDatagram'; readonly to: string; readonly bytes: Uint8Array }
  /**
   * Ask the node at the RPC address for its node id and version. Pass the result to
   * `handleReliablePingResult` with the same token, within `timeoutMs`.
   */
  | {
      readonly kind: 'sendReliablePing';
      readonly token: number;
      readonly nodeId: string;
      readonly address: string;
      readonly timeoutMs: number;
    }
  /**
   * Exchange membership views with the node at the RPC address: send the result of
   * `createSyncRequest`, and pass the reply to `handleSyncReply`. A failure need not be reported.
   */
  | { readonly kind: 'requestSync'; readonly nodeId: string; readonly address: string; readonly reason: SyncReason }
  /**
   * Send the request for tags to the node at the RPC address. Pass the result to `handleTagsResult`
   * with the same token, exactly once and within `timeoutMs`.
   */
  | {
      readonly kind: 'fetchTags';
      readonly token: number;
      readonly nodeId: string;
      readonly address: string;
      readonly request: TagsRequest;
      readonly timeoutMs: number;
    }
  /**
   * Resolve the seeds again, and send them the result of `createJoinRequest`. If the reason is
   * `periodic`, a seed may be skipped if its address belongs to a live member.
   */
  | { readonly kind: 'joinSeeds'; readonly reason: 'start' | 'alone' | 'periodic' }
  /**
   * Send the reply to the join request that was passed to `handleJoinRequest` with this token. A
   * later call of the engine may return this effect, because the engine first pings any other node
   * that is known under the requested node id.
   */
  | { readonly kind: 'replyJoin'; readonly token: number; readonly reply: JoinReply };

type TimerEffect =
  | { readonly kind: 'scheduleTimer'; readonly timer: SwimTimer; readonly afterMs: number }
  | { readonly kind: 'cancelTimer'; readonly timer: SwimTimer };

/** The effects that notify the program in which the local node runs. */
type TellEffect =
  /** Deliver the event to the subscribers. `version` numbers the engine's events, starting at 1. */
  | { readonly kind: 'emit'; readonly event: MembershipEvent; readonly version: number }
  /**
   * Another node has reported its number of calls in flight, at the time `atMs`. This effect occurs
   * only if the number has changed, or if the node was passed to `followLoads`.
   */
  | {
      readonly kind: 'loadChanged';
      readonly nodeId: string;
      readonly load: number;
      readonly atMs: number;
      readonly serviceLoads?: ServiceLoads;
    }
  /**
   * Two running processes use the same node id. If `isLocal` is true, the other process is the
   * newer instance and this engine has stopped, so the local process needs another node id.
   * Otherwise the process at `otherAddress` was refused or has stopped. Subscribers receive a
   * `nameConflict` event too.
   */
  | {
      readonly kind: 'nameConflict';
      readonly nodeId: string;
      readonly address: string;
      readonly otherAddress: string;
      readonly isLocal: boolean;
    }
  /**
   * The graceful leave is over: the leave message was spread, the linger time has run out, or there
   * was no other node to tell. The engine has stopped, and the process may exit.
   */
  | { readonly kind: 'leaveFinished' };

/** The effects that exist for logs, traces and consistency checks. The caller may ignore them. */
type TraceEffect =
  /**
   * The local node has accepted a membership update about another node or about itself. Not every
   * such change also causes an event.
   */
  | {
      readonly kind: 'memberChanged';
      readonly nodeId: string;
      readonly epoch: number;
      readonly incarnation: number;
      readonly state: NodeState;
    }
  /** A node that had failed or left was removed from the member table, and from `nodes()`. */
  | { readonly kind: 'memberForgotten'; readonly nodeId: string }
  /** The engine has ignored some input from the address `from`, for the given reason. */
  | { readonly kind: 'dropped'; readonly reason: DropReason; readonly from: string };

/** The reason why the engine asks for an exchange of membership views with another node. */
export type SyncReason =
  | 'antiEntropy'
  | 'hasMore'
  | 'reconnect'
  | 'joined'
  | 'unknownSender'
  | 'newLife'
  | 'viewsDiffer';

/**
 * The reason why the membership engine has ignored a datagram, a part of one, or other input.
 *
 * | reason | meaning |
 * |---|---|
 * | `malformed` | the bytes are not a datagram of this protocol |
 * | `version` | the datagram has another protocol version |
 * | `malformedPart` | one part of the datagram is invalid; the other parts were used |
 * | `tooManyParts` | the datagram has more parts than allowed; the excess was not read |
 * | `secondPing` | the datagram has more than one ping or ping request |
 * | `secondYouAre` | the datagram has more than one `youAre` part |
 * | `unknownPart` | a part of a type from a newer version was skipped |
 * | `ownId` | the sender uses the local node's id |
 * | `unknownSender` | the sender is unknown; only the announcements in the datagram were used |
 * | `expelled` | the sender was expelled |
 * | `oldLife` | the sender is an older instance of a node that has since restarted |
 * | `futureLife` | an epoch is too far ahead of the local clock |
 * | `wrongTarget` | a part is addressed to another node, or a ping to another instance |
 * | `unknownTarget` | a ping request names an unknown node |
 * | `unmatched` | an ack or nack matches no pending ping, for example because it is late |
 * | `membersFull` | a new node would exceed `maxMembers` |
 * | `overloaded` | too many relayed pings or checks of duplicate nodes are pending |
 * | `wrongTags` | the fetched tags do not match the announced hash or size |
 * | `tagsFull` | fetched tags have reached their memory limit, so further fetches wait |
 * | `stopped` | the engine has stopped |
 */
export type DropReason =
  | 'malformed'
  | 'version'
  | 'malformedPart'
  | 'tooManyParts'
  | 'secondPing'
  | 'secondYouAre'
  | 'unknownPart'
  | 'ownId'
  | 'unknownSender'
  | 'expelled'
  | 'oldLife'
  | 'futureLife'
  | 'wrongTarget'
  | 'unknownTarget'
  | 'unmatched'
  | 'membersFull'
  | 'overloaded'
  | 'wrongTags'
  | 'tagsFull'
  | 'stopped';

/**
 * A change in the cluster's membership. Events arrive in the order in which the local node learned
 * of the changes.
 *
 * The first event about a node is `nodeJoined`. After `nodeLeft` or `nodeFailed`, the next event
 * about that node is `nodeJoined`, `nodeRecovered`, `nodeRestarted`, `nodeExpelled` or
 * `nodeReaped`. Only `nodeJoined` can follow `nodeReaped`.
 */
export type MembershipEvent =
  | { readonly kind: 'nodeJoined'; readonly node: NodeInfo }
  /** The node has left the cluster, usually by announcing a graceful leave. */
  | { readonly kind: 'nodeLeft'; readonly node: NodeInfo }
  /** The node was declared failed, because it did not refute a suspicion in time. */
  | { readonly kind: 'nodeFailed'; readonly node: NodeInfo }
  /**
   * The node did not respond to a probe by the local node or by another member. From now on it
   * receives calls only as a last resort. `phi` is the node's suspicion level, and is defined only
   * if the local node sends it heartbeats.
   */
  | { readonly kind: 'nodeSuspect'; readonly node: NodeInfo; readonly phi: number | undefined }
  /** A node that was suspect or failed is alive again, without having restarted. */
  | { readonly kind: 'nodeRecovered'; readonly node: NodeInfo; readonly previousState: 'suspect' | 'failed' }
  /**
   * The node has restarted: its node id now has a higher epoch, and possibly another address. This
   * event is also emitted if a node's address changes within one epoch, which means that one of the
   * two addresses was forged.
   */
  | { readonly kind: 'nodeRestarted'; readonly node: NodeInfo; readonly previous: NodeInfo }
  /**
   * The node's tags have changed. While the large tags of a restarted node are still being fetched,
   * `node.tags` is empty and `node.hasCurrentTags` is false.
   */
  | { readonly kind: 'nodeTagsUpdated'; readonly node: NodeInfo; readonly previousTags: Tags }
  /**
   * The node was expelled (banned), and all other nodes refuse it from now on. This event follows
   * `nodeLeft`. If `node` is the local node, it is no longer a member of the cluster.
   */
  | { readonly kind: 'nodeExpelled'; readonly node: NodeInfo; readonly reason: string }
  /**
   * A node that had failed or left was forgotten, and `nodes()` no longer lists it. `node` is its
   * last known state. This event is also emitted for a node that left and came back but cannot be
   * listed yet, because its tags have not been fetched or because it failed again immediately.
   */
  | { readonly kind: 'nodeReaped'; readonly node: NodeInfo }
  /**
   * Two running processes use the same node id. The process at `ownerAddress` keeps the id. The
   * process at `rivalAddress` was refused or has stopped its membership, and needs another
   * `nodeId`. `hasStopped` is true if the local node has stopped because of the conflict. Both
   * processes emit this event, and so does the seed that received the join request.
   */
  | {
      readonly kind: 'nameConflict';
      readonly nodeId: string;
      readonly ownerAddress: string;
      readonly rivalAddress: string;
      readonly hasStopped: boolean;
    }
  /**
   * The local node's health score has changed. A score of 0 is healthy, and `max` is the worst. The
   * higher the score, the more slowly the local node probes. This event is emitted at most once a
   * second.
   */
  | { readonly kind: 'localHealth'; readonly score: number; readonly max: number }
  /**
   * Many nodes (`lost`) became unreachable at about the same time, which suggests a network
   * partition. If they are still unreachable after the grace time, `partitionDetected` follows.
   */
  | {
      readonly kind: 'partitionSuspected';
      readonly lost: number;
      readonly reachable: number;
      readonly expected: number;
    }
  /**
   * The cluster may be split by a network partition. For the whole grace time, either too few of
   * the expected nodes were reachable, or many nodes that failed together did not come back. The
   * event is emitted a second time if the local node's side becomes the minority only later.
   */
  | {
      readonly kind: 'partitionDetected';
      readonly reachable: number;
      readonly expected: number;
      readonly isMinority: boolean;
    }
  | { readonly kind: 'partitionHealed'; readonly reachable: number; readonly expected: number }
  /** The first event of every event iterator. `nodes` is the state to which later events apply. */
  | { readonly kind: 'snapshot'; readonly nodes: readonly NodeInfo[] }
  /**
   * The subscriber read too slowly, and has missed `count` events. `nodes` is the state to which
   * later events apply.
   */
  | { readonly kind: 'eventsDropped'; readonly count: number; readonly nodes: readonly NodeInfo[] };

/**
 * The purpose of one of the engine's timers. The timer's key is given in brackets.
 *
 * - `probe`, `gossip`, `heartbeat`, `sync`, `reconnect`, `seeds`, `housekeeping`: the next round of
 *   that periodic task [0]
 * - `probeDirect`, `probeVerdict`: the deadline for a probe's direct ack, and its final deadline
 *   [the probe's sequence number]
 * - `relay`: the deadline of a ping that is sent on behalf of another node [its sequence number]
 * - `phiCheck`: the time at which a silent peer's phi crosses the threshold [node id]
 * - `suspicion`: the time at which a suspect is declared failed [node id]
 * - `nameCheck`: the deadline for the known owner of a disputed node id to respond [the ping's
 *   sequence number]
 * - `partition`: the end of the partition detector's grace time [0]
 * - `localHealth`: the earliest time for the next `localHealth` event [0]
 * - `greeting`: the next round of direct announcements after joining [0]
 * - `loads`: the next round of pings that refresh the loads of other nodes [0]
 * - `tags`: the next fetch of large tags [0]
 * - `leave`: the end of `leaveLingerMs` during a graceful leave [0]
 */
export type TimerKind =
  | 'probe'
  | 'gossip'
  | 'heartbeat'
  | 'sync'
  | 'reconnect'
  | 'seeds'
  | 'housekeeping'
  | 'probeDirect'
  | 'probeVerdict'
  | 'relay'
  | 'phiCheck'
  | 'suspicion'
  | 'nameCheck'
  | 'partition'
  | 'localHealth'
  | 'greeting'
  | 'loads'
  | 'tags'
  | 'leave';

/**
 * A timer that the engine has requested. Pass this value to `handleTimer` when the timer is due. No
 * two timers of one engine have the same `generation`.
 */
export interface SwimTimer {
  readonly kind: TimerKind;
  readonly key: string | number;
  readonly generation: number;
}
