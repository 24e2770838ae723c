/**
 * This folder holds the parts of named queues that stores and their clients share: methods, errors, limits, settings
 * and ids. This file lists the RPC methods, with the features that they need. proto/queues.proto documents their
 * messages.
 */

import type { LeveledFeature } from '../../common/queue_api/feature_levels.js';
import type { Init, Messages } from '../messages.js';
import { DEADLINE_OF_SCHEDULE, DEADLINES_OF_MESSAGES, DEADLINES_OF_SENDS } from './deadlines.js';
import { hasNewDefaults } from './new_defaults.js';
import { hasDefaultOrder } from './strict_order.js';

/** A feature that a method or a field needs. `Value` is the type of the field. */
export type Need<Value = never> =
  | LeveledFeature
  | {
      readonly feature: LeveledFeature;
      /**
       * What the error message names as needing the feature level.
       * @default the feature's own subject
       */
      readonly subject?: string;
      /**
       * Selects the values of a field that need the feature. It is called only if the field is set.
       * @default every value
       */
      readonly when?: (value: Value) => boolean;
    };

/**
 * The features that the requests of a method need. Below a feature's level, the client and the master both refuse a
 * request with `upgrade_required`. The client must check too, because an older master ignores an unknown field. Only the
 * features above the lowest level at which a store serves need a declaration.
 */
export interface Needs<Request> {
  /** What every request needs. */
  readonly method?: Need;
  /** What a request needs if a field is set, which means that it is not absent, false, 0 or empty. */
  readonly fields?: {
    readonly [Field in keyof Request]?: FieldNeed<Request[Field]> | readonly FieldNeed<Request[Field]>[];
  };
  /**
   * What serves the method, and so whose feature level the master checks: the target's partition, the catalog, or the
   * target's Paxos group, which need not have the partition.
   * @default 'partition'
   */
  readonly served_by?: 'partition' | 'catalog' | 'paxos_group';
}

type FieldNeed<Value> = Need<Init<NonNullable<Value>>>;

/** The properties of an RPC method of named queues. */
export interface MethodEntry {
  /**
   * A `read` changes no replicated state, so the outcome of a failed call is never in doubt. A `change` is
   * administrative: its request has a `ChangeStamp`, and the store logs an audit line. Any other method is a `write`,
   * whose own arguments must make it safe to repeat.
   */
  readonly kind: 'read' | 'write' | 'change';
  readonly request: keyof Messages;
  readonly response: keyof Messages;
  /** The method's number on a link, which must never change. A method without one uses HTTP. */
  readonly link_code?: number;
  /** The change acts on all messages of a group, so an attempt gets more time. */
  readonly is_slow?: boolean;
  /** The store holds the call until something happens, so its duration does not count as latency. */
  readonly waits?: boolean;
  /**
   * How often a call over HTTP checks that its replica is not frozen or cut off.
   * @default `CHECK_MS` for a read and for a change. Other calls wait for their time limit.
   */
  readonly check_ms?: number;
  /** The request may be large, and then counts towards the store's limit on sends in flight. */
  readonly carries_messages?: boolean;
  /** The reply may hold a batch of messages that are not leased, for which the store first reserves memory. */
  readonly lists_messages?: boolean;
}

/** A row of `QUEUE_METHODS`. Its `request` decides which fields its `needs` may name. */
export type MethodRow = {
  [Name in keyof Messages]: MethodEntry & { readonly request: Name; readonly needs?: Needs<Messages[Name]> };
}[keyof Messages];

/** The usual value of `MethodEntry.check_ms`. Calls that idle gateways hold in large numbers check less often. */
export const CHECK_MS = 500;

/** The RPC methods of named queues. */
// biome-ignore format: one row for each method
export const QUEUE_METHODS = {
  CreateQueue: { kind: 'change', request: 'QueueRequest', response: 'QueueResponse',
    needs: { served_by: 'catalog', fields: { settings: { feature: 'default_order', when: ({ values }) => hasDefaultOrder(values) } } } },
  GetQueue: { kind: 'read', request: 'QueueRequest', response: 'QueueResponse' },
  UpdateQueue: { kind: 'change', request: 'QueueRequest', response: 'QueueResponse',
    needs: { served_by: 'catalog', fields: { settings: { feature: 'default_order', when: ({ values }) => hasDefaultOrder(values) } } } },
  AdoptDefaults: { kind: 'change', request: 'QueueRequest', response: 'QueueResponse',
    needs: { served_by: 'catalog', method: 'new_queue_defaults' } },
  DeleteQueue: { kind: 'change', request: 'QueueRequest', response: 'QueueResponse' },
  ListQueues: { kind: 'read', request: 'ListQueuesRequest', response: 'ListQueuesResponse' },
  PutGroup: { kind: 'change', request: 'GroupRequest', response: 'QueueResponse' },
  PauseGroup: { kind: 'change', request: 'GroupRequest', response: 'QueueResponse' },
  DeleteGroup: { kind: 'change', request: 'GroupRequest', response: 'QueueResponse' },
  SetPush: { kind: 'change', request: 'SetPushRequest', response: 'PushResponse' },
  GetPush: { kind: 'read', request: 'GroupRequest', response: 'PushResponse' },
  ClaimPushes: { kind: 'read', request: 'ClaimPushesRequest', response: 'ClaimPushesResponse' },
  CreateKey: { kind: 'change', request: 'CreateKeyRequest', response: 'CreateKeyResponse' },
  RevokeKey: { kind: 'change', request: 'RevokeKeyRequest', response: 'CountResponse' },
  WatchKeys: { kind: 'read', request: 'WatchKeysRequest', response: 'WatchKeysResponse', waits: true },
  Send: { kind: 'write', request: 'SendRequest', response: 'SendResponse',
    link_code: 1, check_ms: CHECK_MS, carries_messages: true, needs: { fields: { messages: DEADLINES_OF_MESSAGES } } },
  Lease: { kind: 'write', request: 'LeaseRequest', response: 'LeaseResponse', link_code: 3, check_ms: CHECK_MS },
  Subscribe: { kind: 'write', request: 'LeaseRequest', response: 'LeaseResponse', link_code: 5, waits: true },
  Unsubscribe: { kind: 'read', request: 'UnsubscribeRequest', response: 'CountResponse', link_code: 6 },
  Confirm: { kind: 'read', request: 'ConfirmRequest', response: 'CountResponse', link_code: 7 },
  Watch: { kind: 'read', request: 'WatchRequest', response: 'WatchResponse',
    link_code: 4, waits: true, check_ms: 3_000 },
  Settle: { kind: 'write', request: 'SettleRequest', response: 'SettleResponse',
    link_code: 2, check_ms: CHECK_MS, carries_messages: true, needs: { fields: { sends: DEADLINES_OF_SENDS } } },
  ReplayGroup: { kind: 'change', request: 'ReplayGroupRequest', response: 'CountResponse', is_slow: true,
    needs: { fields: { purge_id: 'replay_plans' } } },
  PlanReplay: { kind: 'read', request: 'ReplayGroupRequest', response: 'ReplayPlan', is_slow: true,
    needs: { method: 'replay_plans' } },
  PurgeGroup: { kind: 'change', request: 'PurgeRequest', response: 'CountResponse', is_slow: true },
  PurgeMatching: { kind: 'change', request: 'PurgeMatchingRequest', response: 'PurgeMatchingResponse' },
  ListTenants: { kind: 'read', request: 'ListTenantsRequest', response: 'ListTenantsResponse' },
  RedriveMessages: { kind: 'change', request: 'DeadMessagesRequest', response: 'DeadMessagesResponse', is_slow: true },
  DropMessages: { kind: 'change', request: 'DeadMessagesRequest', response: 'DeadMessagesResponse', is_slow: true },
  CancelMessage: { kind: 'change', request: 'MessageRequest', response: 'CountResponse' },
  FindMessage: { kind: 'read', request: 'MessageRequest', response: 'MessagesResponse' },
  AwaitMessage: { kind: 'read', request: 'MessageRequest', response: 'MessagesResponse',
    link_code: 9, waits: true, check_ms: 3_000 },
  WatchLeases: { kind: 'read', request: 'WatchLeasesRequest', response: 'WatchLeasesResponse',
    link_code: 10, waits: true, check_ms: 3_000 },
  RescheduleMessage: { kind: 'change', request: 'RescheduleRequest', response: 'CountResponse' },
  AbortMessage: { kind: 'change', request: 'AbortRequest', response: 'MessagesResponse' },
  RecordStep: { kind: 'write', request: 'StepRequest', response: 'StepResponse',
    link_code: 11, check_ms: CHECK_MS, carries_messages: true,
    needs: { fields: { must_succeed: 'failing_joins', begins_plain: 'started_steps', sends: DEADLINES_OF_SENDS } } },
  FailStep: { kind: 'write', request: 'FailStepRequest', response: 'StepResponse', check_ms: CHECK_MS },
  ContinueAsNew: { kind: 'write', request: 'ContinueRequest', response: 'StepResponse',
    check_ms: CHECK_MS, carries_messages: true, needs: { fields: { sends: DEADLINES_OF_SENDS } } },
  Undo: { kind: 'write', request: 'UndoRequest', response: 'UndoResponse', check_ms: CHECK_MS },
  SignalMessage: { kind: 'change', request: 'SignalRequest', response: 'CountResponse' },
  AwaitSignal: { kind: 'read', request: 'AwaitSignalRequest', response: 'AwaitSignalResponse',
    link_code: 12, waits: true, check_ms: 3_000 },
  WriteOutput: { kind: 'write', request: 'WriteOutputRequest', response: 'WriteOutputResponse',
    link_code: 13, check_ms: CHECK_MS, carries_messages: true, needs: { method: 'streamed_output' } },
  ReadOutput: { kind: 'read', request: 'ReadOutputRequest', response: 'ReadOutputResponse',
    link_code: 14, waits: true, check_ms: 3_000, needs: { method: 'streamed_output' } },
  ReportSteps: { kind: 'read', request: 'ReportStepsRequest', response: 'CountResponse' },
  ListChildren: { kind: 'read', request: 'ListChildrenRequest', response: 'ListChildrenResponse',
    lists_messages: true },
  ReportChildren: { kind: 'write', request: 'ReportChildrenRequest', response: 'CountResponse',
    carries_messages: true },
  CheckChildren: { kind: 'write', request: 'CheckChildrenRequest', response: 'CheckChildrenResponse' },
  GetOldestTime: { kind: 'read', request: 'TargetRequest', response: 'CountResponse' },
  GetActivity: { kind: 'read', request: 'TargetRequest', response: 'Activity' },
  ListWaits: { kind: 'read', request: 'ListWaitsRequest', response: 'ListWaitsResponse' },
  SkipWaits: { kind: 'change', request: 'SkipWaitsRequest', response: 'SkipWaitsResponse' },
  RecordRemoval: { kind: 'change', request: 'RemovalRequest', response: 'Removal' },
  RemoveMatchingDead: { kind: 'change', request: 'MatchingDeadRequest', response: 'ScanResponse' },
  ReturnMessages: { kind: 'change', request: 'ReturnRequest', response: 'ScanResponse' },
  EndMatching: { kind: 'change', request: 'EndMatchingRequest', response: 'ScanResponse' },
  ListWorkers: { kind: 'read', request: 'TargetRequest', response: 'WorkersResponse' },
  ListMessages: { kind: 'read', request: 'ListMessagesRequest', response: 'MessagesResponse' },
  ListSources: { kind: 'read', request: 'SourceRequest', response: 'SourcesResponse' },
  SendControls: { kind: 'write', request: 'ControlsRequest', response: 'ControlsResponse',
    check_ms: CHECK_MS, carries_messages: true },
  DeleteSource: { kind: 'change', request: 'SourceRequest', response: 'CountResponse' },
  ListWaitingSends: { kind: 'read', request: 'ListSendsRequest', response: 'ListSendsResponse', lists_messages: true },
  DropWaitingSends: { kind: 'change', request: 'DropSendsRequest', response: 'CountResponse' },
  ReportWorkers: { kind: 'read', request: 'ReportWorkersRequest', response: 'CountResponse', link_code: 8 },
  GetStats: { kind: 'read', request: 'TargetRequest', response: 'PartitionStats' },
  CountWork: { kind: 'read', request: 'TargetRequest', response: 'RemainingWork', needs: { method: 'deletion_if_empty' } },
  GetTotals: { kind: 'read', request: 'TargetRequest', response: 'TotalsResponse' },
  CheckQueues: { kind: 'read', request: 'CheckQueuesRequest', response: 'CheckQueuesResponse' },
  ResetTime: { kind: 'change', request: 'ResetTimeRequest', response: 'ResetTimeResponse' },
  GetRestoreState: { kind: 'read', request: 'TargetRequest', response: 'RestoreState' },
  EndRestoreHold: { kind: 'change', request: 'EndRestoreHoldRequest', response: 'RestoreState' },
  ListRestoredWorkflows: { kind: 'read', request: 'ListRestoredWorkflowsRequest',
    response: 'ListRestoredWorkflowsResponse' },
  ReportRelay: { kind: 'write', request: 'RelayRequest', response: 'CountResponse', check_ms: CHECK_MS },
  ListRelays: { kind: 'read', request: 'TargetRequest', response: 'RelayList' },
  ForgetRelay: { kind: 'change', request: 'RelayRequest', response: 'CountResponse' },
  RetireBackup: { kind: 'change', request: 'RetireBackupRequest', response: 'CountResponse',
    needs: { method: 'last_mark' } },
  GetRoom: { kind: 'read', request: 'RoomRequest', response: 'Room' },
  InstallPartition: { kind: 'write', request: 'InstallRequest', response: 'CountResponse',
    needs: { fields: { config: [
      { feature: 'new_queue_defaults', when: ({ queue }) => hasNewDefaults(queue?.settings) },
      { feature: 'default_order', when: ({ queue }) => hasDefaultOrder(queue?.settings) },
    ] } } },
  ListPartitions: { kind: 'read', request: 'TargetRequest', response: 'PartitionsResponse' },
  ClosePartition: { kind: 'write', request: 'TargetRequest', response: 'CountResponse' },
  GetShare: { kind: 'read', request: 'TargetRequest', response: 'ShareStatus' },
  SetShare: { kind: 'write', request: 'ShareRequest', response: 'ShareStatus' },
  TakeRate: { kind: 'read', request: 'TakeRateRequest', response: 'TakeRateResponse' },
  StartMoves: { kind: 'change', request: 'StartMovesRequest', response: 'MovesResponse' },
  CancelMove: { kind: 'change', request: 'CancelMoveRequest', response: 'CountResponse' },
  CancelMoves: { kind: 'change', request: 'CancelMoveRequest', response: 'CancelMoveResponse' },
  ListMoves: { kind: 'read', request: 'ListMovesRequest', response: 'MovesResponse' },
  ConfirmStores: { kind: 'write', request: 'TargetRequest', response: 'CountResponse' },
  LocatePartition: { kind: 'write', request: 'LocateRequest', response: 'LocateResponse' },
  MoveStep: { kind: 'write', request: 'MoveStepRequest', response: 'CopyStatus' },
  CopyPartition: { kind: 'write', request: 'CopyRequest', response: 'CopyStatus', waits: true },
  PutSchedule: { kind: 'change', request: 'ScheduleRequest', response: 'ScheduleResponse',
    needs: { fields: { definition: DEADLINE_OF_SCHEDULE } } },
  GetSchedule: { kind: 'read', request: 'ScheduleRequest', response: 'ScheduleResponse' },
  PauseSchedule: { kind: 'change', request: 'ScheduleRequest', response: 'ScheduleResponse' },
  RunSchedule: { kind: 'change', request: 'ScheduleRequest', response: 'ScheduleResponse' },
  DeleteSchedule: { kind: 'change', request: 'ScheduleRequest', response: 'ScheduleResponse' },
  ListSchedules: { kind: 'read', request: 'ListSchedulesRequest', response: 'ListSchedulesResponse' },
  CheckRun: { kind: 'read', request: 'CheckRunRequest', response: 'CheckRunResponse' },
} as const satisfies Record<string, MethodRow>;

/** The name of an RPC method of named queues. */
export type QueueMethod = keyof typeof QUEUE_METHODS;

/** `QUEUE_METHODS`, for a name that may be that of any RPC method. */
export const METHOD_ENTRIES: ReadonlyMap<string, MethodEntry> = new Map(Object.entries(QUEUE_METHODS));

/** The decoded request of a method. */
export type RequestOf<Method extends QueueMethod> = Messages[(typeof QUEUE_METHODS)[Method]['request']];

/** The decoded response of a method. */
export type ResponseOf<Method extends QueueMethod> = Messages[(typeof QUEUE_METHODS)[Method]['response']];

/** The fields of a request that a caller supplies besides its target. */
export type ArgumentsOf<Method extends QueueMethod> = Init<Omit<RequestOf<Method>, 'target'>>;

/** The values of `QueueEntry.state`. */
export const EntryState = { READY: 0, CREATING: 1, UPDATING: 2, DELETING: 3 } as const;

/** The values of `Settlement.action`. */
export const SettleAction = { ACK: 1, NACK: 2, EXTEND: 3, RELEASE: 4 } as const;

/**
 * The values of `Settlement.notes`: there is no result, it is stored, it was too large, it could not be encoded, or the
 * store had no space for the result or the error.
 */
export const ResultNote = { NONE: 0, STORED: 1, TOO_LARGE: 2, NOT_ENCODABLE: 3, NO_SPACE: 4, NOT_KEPT: 5 } as const;

/** The order of the reply to ListTenants: the largest backlog first. */
export function compareTenants(one: TenantRank, other: TenantRank): number {
  return other.ready - one.ready || one.hash - other.hash;
}

/** The place of a tenant in a listing. */
export type TenantRank = Pick<Messages['TenantCounts'], 'ready' | 'hash'>;

/** The states by which messages can be listed. */
export const LISTED_STATES = ['ready', 'in_flight', 'delayed', 'dead'] as const;

/** The ways in which a group can finish with a message. */
// biome-ignore format: a list
export const OUTCOMES = [
  'acknowledged', 'dead_lettered', 'expired', 'purged', 'skipped', 'unknown', 'aborted', 'replaced',
] as const;

/** The outcome of a message in one group. */
export type MessageOutcome = (typeof OUTCOMES)[number];

/** The state of a message in one group. A settled message is kept only for replays or for other groups. */
export type MessageState = (typeof LISTED_STATES)[number] | 'settled';
