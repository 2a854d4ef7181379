import type { JoinReply, TagsRequest } from './exchange.ts';
import type { NodeInfo, NodeState, Tags } from './node-info.ts';
import type { ServiceLoads } from './service-loads.ts';

/** What the engine wants done. Each of its methods returns effects, to be carried out in order. */
export type SwimEffect = SendEffect | TimerEffect | TellEffect | TraceEffect;

/** Talk to another node: by datagram, or by a call over the reliable transport. */
type SendEffect =
  /**
   * Encrypt and send one datagram to a gossip address. The receiver of the effect owns the bytes.
   */
  | { readonly kind: 'sendDatagram'; readonly to: string; readonly bytes: Uint8Array }
  /**
   * Ask the node at an RPC address who it is. Report to `handleReliablePingResult` with the same
   * token within `timeoutMs`.
   */
  | {
      readonly kind: 'sendReliablePing';
      readonly token: number;
      readonly nodeId: string;
      readonly address: string;
      readonly timeoutMs: number;
    }
  /**
   * Exchange views with the node at an RPC address: `createSyncRequest`, send, `handleSyncReply`.
   * Failures need no report.
   */
  | { readonly kind: 'requestSync'; readonly nodeId: string; readonly address: string; readonly reason: SyncReason }
  /**
   * Ask the node at an RPC address for tags. Report once to `handleTagsResult` with the same token
   * within `timeoutMs`.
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
   * Resolve the seeds again and send them `createJoinRequest`. If `periodic`, seeds at the address
   * of a live node may be left out.
   */
  | { readonly kind: 'joinSeeds'; readonly reason: 'start' | 'alone' | 'periodic' }
  /**
   * Answer the `handleJoinRequest` with this token. May come with a later call, because an older
   * owner of the name is asked first.
   */
  | { readonly kind: 'replyJoin'; readonly token: number; readonly reply: JoinReply };

type TimerEffect =
  | { readonly kind: 'scheduleTimer'; readonly timer: SwimTimer; readonly afterMs: number }
  | { readonly kind: 'cancelTimer'; readonly timer: SwimTimer };

/** Tell the program that this node runs in. */
type TellEffect =
  /** Tell the subscribers. `version` counts the events of an engine, from 1. */
  | { readonly kind: 'emit'; readonly event: MembershipEvent; readonly version: number }
  /**
   * A node reported its calls in flight. Only if the number has changed, or the node is followed.
   * `atMs`: when it was heard.
   */
  | {
      readonly kind: 'loadChanged';
      readonly nodeId: string;
      readonly load: number;
      readonly atMs: number;
      readonly serviceLoads?: ServiceLoads;
    }
  /**
   * Two live processes use one name. If `isLocal`, the other one has the newer life and this engine
   * has stopped: give this process another name. Otherwise the one at `otherAddress` was refused or
   * has stopped. Subscribers get an event with the same name.
   */
  | {
      readonly kind: 'nameConflict';
      readonly nodeId: string;
      readonly address: string;
      readonly otherAddress: string;
      readonly isLocal: boolean;
    }
  /**
   * The goodbye was passed on, or there was no node to hear it. The engine has stopped, and the
   * process may exit.
   */
  | { readonly kind: 'leaveFinished' };

/** For logs, traces and checks. May be ignored. */
type TraceEffect =
  /** This node accepted news about a node, or about itself. Not every change is an event. */
  | {
      readonly kind: 'memberChanged';
      readonly nodeId: string;
      readonly epoch: number;
      readonly incarnation: number;
      readonly state: NodeState;
    }
  /** A failed or left node is forgotten, and gone from `nodes()`. */
  | { readonly kind: 'memberForgotten'; readonly nodeId: string }
  /** Input was ignored. */
  | { readonly kind: 'dropped'; readonly reason: DropReason; readonly from: string };

/** Why views are exchanged. */
export type SyncReason = 'antiEntropy' | 'hasMore' | 'reconnect' | 'joined' | 'unknownSender' | 'newLife';

/**
 * Why input was dropped.
 *
 * | reason | meaning |
 * |---|---|
 * | `malformed` | not a datagram of this protocol |
 * | `version` | another protocol version |
 * | `malformedPart` | one part is broken; the others were used |
 * | `tooManyParts` | more parts than a datagram may have; the rest was not read |
 * | `secondPing` | more than one ping or ping request in one datagram |
 * | `secondYouAre` | more than one `youAre` part in one datagram |
 * | `unknownPart` | a part of a newer version was skipped |
 * | `ownId` | the sender uses this node's own name |
 * | `unknownSender` | the sender is unknown; only its announcements were used |
 * | `expelled` | the sender was expelled |
 * | `oldLife` | the sender's epoch is over |
 * | `futureLife` | an epoch that is far ahead of the clock |
 * | `wrongTarget` | a part for another node, or a ping for another life |
 * | `unknownTarget` | a request to ping an unknown node |
 * | `unmatched` | a response to no question, or too late |
 * | `membersFull` | a node above `maxMembers` |
 * | `unproven` | deprecated, never reported |
 * | `manyUnproven` | deprecated, never reported |
 * | `overloaded` | too many relayed pings at once |
 * | `wrongTags` | fetched tags are not the announced ones |
 * | `tagsFull` | fetched tags have used up their memory, so others have to wait |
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
  | 'unproven'
  | 'manyUnproven'
  | 'overloaded'
  | 'wrongTags'
  | 'tagsFull'
  | 'stopped';

/**
 * What changed in the cluster, in the order in which this node learned it. The first event about a
 * node is `nodeJoined`. After `nodeLeft` or `nodeFailed` come only `nodeJoined`, `nodeRecovered`,
 * `nodeRestarted`, `nodeExpelled` or `nodeReaped`, and after `nodeReaped` only `nodeJoined`.
 */
export type MembershipEvent =
  | { readonly kind: 'nodeJoined'; readonly node: NodeInfo }
  /** It said goodbye. */
  | { readonly kind: 'nodeLeft'; readonly node: NodeInfo }
  /** It did not refute a suspicion in time. */
  | { readonly kind: 'nodeFailed'; readonly node: NodeInfo }
  /**
   * A probe failed, here or elsewhere. From now on calls go to it only as a last resort. `phi` is
   * given if this node watches it.
   */
  | { readonly kind: 'nodeSuspect'; readonly node: NodeInfo; readonly phi: number | undefined }
  /** Alive again in the same life, after it was suspect or failed. */
  | { readonly kind: 'nodeRecovered'; readonly node: NodeInfo; readonly previousState: 'suspect' | 'failed' }
  /**
   * The same name in a new life (higher epoch), perhaps at another address. Also the same life at
   * another address, one of which was forged.
   */
  | { readonly kind: 'nodeRestarted'; readonly node: NodeInfo; readonly previous: NodeInfo }
  /**
   * The tags have changed. They are empty while those of a new life are being fetched
   * (`node.hasCurrentTags` is false then).
   */
  | { readonly kind: 'nodeTagsUpdated'; readonly node: NodeInfo; readonly previousTags: Tags }
  /**
   * The node was expelled, and all others refuse it from now on. Comes after `nodeLeft`. If `node`
   * is the local one, it no longer takes part.
   */
  | { readonly kind: 'nodeExpelled'; readonly node: NodeInfo; readonly reason: string }
  /**
   * A failed or left node was forgotten and is gone from `nodes()`. `node` is how it was last
   * known. Also told of a node that left and is back, but cannot be shown yet, because its tags are
   * still to be fetched or it failed again at once.
   */
  | { readonly kind: 'nodeReaped'; readonly node: NodeInfo }
  /**
   * Two live processes use one name. The one at `ownerAddress` keeps it. The one at `rivalAddress`
   * was refused or has stopped taking part, and needs another `nodeId`. `hasStopped` if that is
   * this node. Both of them are told, and so is the seed that was asked.
   */
  | {
      readonly kind: 'nameConflict';
      readonly nodeId: string;
      readonly ownerAddress: string;
      readonly rivalAddress: string;
      readonly hasStopped: boolean;
    }
  /**
   * This node's own health score has changed, reported at most once a second. 0 is healthy, `max`
   * the worst. The higher the score, the more slowly it probes.
   */
  | { readonly kind: 'localHealth'; readonly score: number; readonly max: number }
  /**
   * `lost` nodes failed within one suspicion window. If they are still away after the grace time,
   * `partitionDetected` follows.
   */
  | {
      readonly kind: 'partitionSuspected';
      readonly lost: number;
      readonly reachable: number;
      readonly expected: number;
    }
  /**
   * For the whole grace time, few of the expected nodes were reachable, or many that were lost
   * together stayed away: the cluster may be split. Told once more if this side becomes the
   * minority only later.
   */
  | {
      readonly kind: 'partitionDetected';
      readonly reachable: number;
      readonly expected: number;
      readonly isMinority: boolean;
    }
  | { readonly kind: 'partitionHealed'; readonly reachable: number; readonly expected: number }
  /** The first event of every iterator: the state that the next events build on. */
  | { readonly kind: 'snapshot'; readonly nodes: readonly NodeInfo[] }
  /**
   * The subscriber was too slow and missed `count` events. `nodes` is the state that the next
   * events build on.
   */
  | { readonly kind: 'eventsDropped'; readonly count: number; readonly nodes: readonly NodeInfo[] };

/**
 * What a timer of the engine is for, with its key in brackets.
 *
 * - `probe`, `gossip`, `heartbeat`, `sync`, `reconnect`, `seeds`, `housekeeping`: the periodic
 *   rounds [0]
 * - `probeDirect`, `probeVerdict`: the two deadlines of one probe [its sequence number]
 * - `relay`: a ping on behalf of another node [its sequence number]
 * - `phiCheck`: when a watched peer's phi would cross the threshold [node id]
 * - `suspicion`: the end of a suspicion [node id]
 * - `nameCheck`: how long an older owner of a name may take to answer [check number]
 * - `partition`: the end of the grace time [0]
 * - `localHealth`: when subscribers may next be told of this node's health score [0]
 * - `greeting`: the next few members to introduce this node to [0]
 * - `loads`: the next few members to ask for their load [0]
 * - `tags`: the next tags to fetch [0]
 * - `leave`: the end of the linger time [0]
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
 * A timer as a value: hand it back to the engine when it is due. `generation` is unique in the life
 * of an engine.
 */
export interface SwimTimer {
  readonly kind: TimerKind;
  readonly key: string | number;
  readonly generation: number;
}
