/**
 * This folder holds the parts of named queues that stores and their clients share: methods, errors, limits, settings
 * and ids. This file lists the RPC methods, with the features that they need. proto/queues.proto documents their
 * messages.
 */
import type { LeveledFeature } from '../../common/queue_api/feature_levels.js';
import type { Init, Messages } from '../messages.js';
import { AfterFailure, StepKind } from './workflows.js';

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
      /**
       * Only the client refuses the request. A master of this release can serve it at any level, but the client cannot
       * tell that master from one of an older release, which lacks the method or ignores the field.
       */
      readonly is_client_only?: boolean;
    };

/**
 * The features that the requests of a method need. Below a feature's level, the client and the master both refuse a
 * request with `upgrade_required`. The client must check too, because an older master ignores an unknown field.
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
  /**
   * The change acts on whatever messages a group has at the time. After an unknown outcome, a client repeats it only if
   * the store records changes. Otherwise the earlier request could arrive last, and affect later messages.
   */
  readonly is_unrepeatable?: boolean;
  /** The store holds the call until something happens, so its duration does not count as latency. */
  readonly waits?: boolean;
  /**
   * How often a call over HTTP checks that its replica is not frozen or cut off.
   * @default `CHECK_MS` for a read, and for a change from feature level 3. Other calls wait for their time limit.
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

const FROM_STEP = { feature: 'workflow_control', subject: 'from_step' } as const;
const BY_FILTER = {
  kind: 'actions_by_filter',
  tenant: 'actions_by_filter',
  key: 'actions_by_filter',
  contains: 'actions_by_filter',
  dry_run: 'actions_by_filter',
} as const;
const TENANT_OR_ERROR = {
  feature: 'errors',
  subject: 'selecting by tenant or by error',
  is_client_only: true,
} as const;

/** The RPC methods of named queues. */
// biome-ignore format: one row for each method
export const QUEUE_METHODS = {
  CreateQueue: { kind: 'change', request: 'QueueRequest', response: 'QueueResponse' },
  GetQueue: { kind: 'read', request: 'QueueRequest', response: 'QueueResponse' },
  UpdateQueue: { kind: 'change', request: 'QueueRequest', response: 'QueueResponse' },
  DeleteQueue: { kind: 'change', request: 'QueueRequest', response: 'QueueResponse' },
  ListQueues: { kind: 'read', request: 'ListQueuesRequest', response: 'ListQueuesResponse' },
  PutGroup: { kind: 'change', request: 'GroupRequest', response: 'QueueResponse',
    needs: { fields: { keeps_overrides: { feature: 'group_updates', is_client_only: true } }, served_by: 'catalog' } },
  PauseGroup: { kind: 'change', request: 'GroupRequest', response: 'QueueResponse' },
  DeleteGroup: { kind: 'change', request: 'GroupRequest', response: 'QueueResponse' },
  SetPush: { kind: 'change', request: 'SetPushRequest', response: 'PushResponse',
    needs: { fields: { keeps_headers: { feature: 'kept_push_headers', is_client_only: true } }, served_by: 'catalog' } },
  GetPush: { kind: 'read', request: 'GroupRequest', response: 'PushResponse' },
  ClaimPushes: { kind: 'read', request: 'ClaimPushesRequest', response: 'ClaimPushesResponse' },
  CreateKey: { kind: 'change', request: 'CreateKeyRequest', response: 'CreateKeyResponse' },
  RevokeKey: { kind: 'change', request: 'RevokeKeyRequest', response: 'CountResponse' },
  WatchKeys: { kind: 'read', request: 'WatchKeysRequest', response: 'WatchKeysResponse', waits: true },
  Send: { kind: 'write', request: 'SendRequest', response: 'SendResponse',
    link_code: 1, check_ms: CHECK_MS, carries_messages: true,
    needs: {
      fields: {
        durable_source: ['sources', { feature: 'source_controls', when: ({ outbox }) => Boolean(outbox) }],
        waiting_source: 'follow_ups',
        is_awaited: 'workflows',
        is_return: 'returns',
        from_step_hashes: 'workflow_control',
      },
    } },
  Lease: { kind: 'write', request: 'LeaseRequest', response: 'LeaseResponse', link_code: 3, check_ms: CHECK_MS },
  Subscribe: { kind: 'write', request: 'LeaseRequest', response: 'LeaseResponse', link_code: 5, waits: true },
  Unsubscribe: { kind: 'read', request: 'UnsubscribeRequest', response: 'CountResponse', link_code: 6 },
  Confirm: { kind: 'read', request: 'ConfirmRequest', response: 'CountResponse', link_code: 7 },
  Watch: { kind: 'read', request: 'WatchRequest', response: 'WatchResponse',
    link_code: 4, waits: true, check_ms: 3_000 },
  Settle: { kind: 'write', request: 'SettleRequest', response: 'SettleResponse',
    link_code: 2, check_ms: CHECK_MS, carries_messages: true,
    needs: {
      fields: {
        settlement: [
          { feature: 'holds', when: ({ hold }) => Boolean(hold) },
          { feature: 'results', when: ({ action, notes }) => action === SettleAction.ACK && Boolean(notes?.length) },
          { feature: 'postponing',
            when: ({ action, duration_ms = 0 }) => action === SettleAction.RELEASE && duration_ms > 0 },
        ],
        sends: 'follow_ups',
        refused_by_client: 'follow_ups',
        send_counts: { feature: 'follow_ups', is_client_only: true },
      },
    } },
  ReplayGroup: { kind: 'change', request: 'ReplayGroupRequest', response: 'CountResponse', is_unrepeatable: true,
    needs: { fields: { only_skipped: 'replay_of_skipped', only_purged: 'replay_of_purged', new_keys: 'new_keys' } } },
  PurgeGroup: { kind: 'change', request: 'PurgeRequest', response: 'CountResponse', is_unrepeatable: true,
    needs: { fields: { force: 'open_undos' } } },
  PurgeMatching: { kind: 'change', request: 'PurgeMatchingRequest', response: 'PurgeMatchingResponse',
    needs: { method: { feature: 'lanes', subject: 'purging a tenant or a key' },
      fields: { force: 'open_undos', all: 'open_undos' } } },
  ListTenants: { kind: 'read', request: 'ListTenantsRequest', response: 'ListTenantsResponse' },
  RedriveMessages: { kind: 'change', request: 'DeadMessagesRequest', response: 'DeadMessagesResponse',
    is_unrepeatable: true,
    needs: { fields: { from_step: FROM_STEP, new_keys: 'new_keys', only_staying: 'open_undos' } } },
  DropMessages: { kind: 'change', request: 'DeadMessagesRequest', response: 'DeadMessagesResponse',
    is_unrepeatable: true,
    needs: { fields: { from_step: FROM_STEP, force: 'open_undos' } } },
  CancelMessage: { kind: 'change', request: 'MessageRequest', response: 'CountResponse',
    needs: { fields: { force: 'open_undos' } } },
  FindMessage: { kind: 'read', request: 'MessageRequest', response: 'MessagesResponse',
    needs: {
      fields: {
        dedup_id: { feature: 'status', subject: 'finding a message by its dedup_id', is_client_only: true },
      },
    } },
  AwaitMessage: { kind: 'read', request: 'MessageRequest', response: 'MessagesResponse',
    link_code: 9, waits: true, check_ms: 3_000,
    needs: { method: { feature: 'status', subject: 'waiting for an outcome' } } },
  WatchLeases: { kind: 'read', request: 'WatchLeasesRequest', response: 'WatchLeasesResponse',
    link_code: 10, waits: true, check_ms: 3_000,
    needs: { method: { feature: 'lease_watches', is_client_only: true } } },
  RescheduleMessage: { kind: 'change', request: 'RescheduleRequest', response: 'CountResponse',
    needs: { method: 'rescheduling', fields: { waiting_step: 'guarded_reschedule', only_retries: 'operate_right' } } },
  AbortMessage: { kind: 'change', request: 'AbortRequest', response: 'MessagesResponse',
    needs: { method: 'aborts' } },
  RecordStep: { kind: 'write', request: 'StepRequest', response: 'StepResponse',
    link_code: 11, check_ms: CHECK_MS, carries_messages: true,
    needs: {
      method: 'workflows',
      fields: {
        kind: { feature: 'workflow_control', when: (kind) => kind > StepKind.join },
        generation: 'workflow_control',
        catches_abort: 'workflow_control',
        until_ms: 'workflow_control',
        awaited: 'workflow_control',
        pending: 'workflow_control',
        start_only: 'workflow_control',
        outer: 'workflow_control',
        body_digests: 'body_digests',
        waits_if_dead: 'dead_children',
        version: 'workflow_versions',
        begin: 'undos',
        fails_if_refused: 'undos',
      },
    } },
  FailStep: { kind: 'write', request: 'FailStepRequest', response: 'StepResponse', check_ms: CHECK_MS,
    needs: {
      method: 'workflow_control',
      fields: {
        version: 'workflow_versions',
        after: { feature: 'undos', when: (after) => after === AfterFailure.refused },
      },
    } },
  ContinueAsNew: { kind: 'write', request: 'ContinueRequest', response: 'StepResponse',
    check_ms: CHECK_MS, carries_messages: true,
    needs: { method: 'workflow_control', fields: { version: 'workflow_versions' } } },
  Undo: { kind: 'write', request: 'UndoRequest', response: 'UndoResponse', check_ms: CHECK_MS,
    needs: { method: 'undos' } },
  SignalMessage: { kind: 'change', request: 'SignalRequest', response: 'CountResponse',
    needs: { method: 'workflows', fields: { signal_id: 'signal_queues', until_read: 'signal_reads' } } },
  AwaitSignal: { kind: 'read', request: 'AwaitSignalRequest', response: 'AwaitSignalResponse',
    link_code: 12, waits: true, check_ms: 3_000,
    needs: { method: 'signal_reads' } },
  ReportSteps: { kind: 'read', request: 'ReportStepsRequest', response: 'CountResponse' },
  ListChildren: { kind: 'read', request: 'ListChildrenRequest', response: 'ListChildrenResponse',
    lists_messages: true,
    needs: {
      method: { feature: 'workflows', is_client_only: true },
      fields: {
        spawn: { feature: 'workflow_control', subject: 'spawn' },
        dead: { feature: 'dead_children', is_client_only: true },
      },
    } },
  ReportChildren: { kind: 'write', request: 'ReportChildrenRequest', response: 'CountResponse',
    carries_messages: true },
  CheckChildren: { kind: 'write', request: 'CheckChildrenRequest', response: 'CheckChildrenResponse' },
  GetOldestTime: { kind: 'read', request: 'TargetRequest', response: 'CountResponse' },
  GetActivity: { kind: 'read', request: 'TargetRequest', response: 'Activity' },
  ListWaits: { kind: 'read', request: 'ListWaitsRequest', response: 'ListWaitsResponse' },
  SkipWaits: { kind: 'change', request: 'SkipWaitsRequest', response: 'SkipWaitsResponse',
    needs: { method: 'skipped_waits' } },
  RecordRemoval: { kind: 'change', request: 'RemovalRequest', response: 'Removal',
    needs: { method: 'complete_change_records' } },
  RemoveMatchingDead: { kind: 'change', request: 'MatchingDeadRequest', response: 'ScanResponse',
    needs: {
      method: { feature: 'errors', subject: 'selecting dead letters by their error' },
      fields: { from_step: FROM_STEP, new_keys: 'new_keys', force: 'open_undos', only_staying: 'open_undos',
        ...BY_FILTER },
    } },
  ReturnMessages: { kind: 'change', request: 'ReturnRequest', response: 'ScanResponse',
    needs: {
      method: 'returns',
      fields: { own_ids: 'complete_returns', from_step: FROM_STEP, new_keys: 'new_keys', ...BY_FILTER },
    } },
  EndMatching: { kind: 'change', request: 'EndMatchingRequest', response: 'ScanResponse',
    needs: { method: { feature: 'actions_by_filter', subject: 'an abort by filter, this filter of a purge, or dry_run' } } },
  ListWorkers: { kind: 'read', request: 'TargetRequest', response: 'WorkersResponse',
    needs: { method: { feature: 'worker_listing', is_client_only: true } } },
  ListMessages: { kind: 'read', request: 'ListMessagesRequest', response: 'MessagesResponse',
    needs: {
      fields: {
        state: { feature: 'finished_messages', when: (state) => state === 'settled' },
        tenant: TENANT_OR_ERROR,
        reason: TENANT_OR_ERROR,
        waiting_step: 'step_listings',
        contains: 'search',
        kind: ['search', { feature: 'kind_listings', is_client_only: true }],
      },
    } },
  ListSources: { kind: 'read', request: 'SourceRequest', response: 'SourcesResponse',
    needs: { method: 'sources' } },
  SendControls: { kind: 'write', request: 'ControlsRequest', response: 'ControlsResponse',
    check_ms: CHECK_MS, carries_messages: true,
    needs: { method: 'source_controls' } },
  DeleteSource: { kind: 'change', request: 'SourceRequest', response: 'CountResponse',
    needs: { method: 'sources' } },
  ListWaitingSends: { kind: 'read', request: 'ListSendsRequest', response: 'ListSendsResponse', lists_messages: true,
    needs: { method: { feature: 'follow_ups', is_client_only: true } } },
  DropWaitingSends: { kind: 'change', request: 'DropSendsRequest', response: 'CountResponse',
    needs: { method: 'follow_ups' } },
  ReportWorkers: { kind: 'read', request: 'ReportWorkersRequest', response: 'CountResponse', link_code: 8 },
  GetStats: { kind: 'read', request: 'TargetRequest', response: 'PartitionStats' },
  GetTotals: { kind: 'read', request: 'TargetRequest', response: 'TotalsResponse' },
  CheckQueues: { kind: 'read', request: 'CheckQueuesRequest', response: 'CheckQueuesResponse' },
  ResetTime: { kind: 'change', request: 'ResetTimeRequest', response: 'ResetTimeResponse',
    needs: { method: 'time_resets', served_by: 'paxos_group' } },
  GetRestoreState: { kind: 'read', request: 'TargetRequest', response: 'RestoreState' },
  EndRestoreHold: { kind: 'change', request: 'EndRestoreHoldRequest', response: 'RestoreState' },
  ListRestoredWorkflows: { kind: 'read', request: 'ListRestoredWorkflowsRequest',
    response: 'ListRestoredWorkflowsResponse' },
  ReportRelay: { kind: 'write', request: 'RelayRequest', response: 'CountResponse', check_ms: CHECK_MS,
    needs: { method: 'relay_reports', served_by: 'catalog' } },
  ListRelays: { kind: 'read', request: 'TargetRequest', response: 'RelayList',
    needs: { method: 'relay_reports', served_by: 'catalog' } },
  ForgetRelay: { kind: 'change', request: 'RelayRequest', response: 'CountResponse',
    needs: { method: 'relay_reports', served_by: 'catalog' } },
  GetRoom: { kind: 'read', request: 'RoomRequest', response: 'Room' },
  InstallPartition: { kind: 'write', request: 'InstallRequest', response: 'CountResponse' },
  ListPartitions: { kind: 'read', request: 'TargetRequest', response: 'PartitionsResponse' },
  ClosePartition: { kind: 'write', request: 'TargetRequest', response: 'CountResponse' },
  GetShare: { kind: 'read', request: 'TargetRequest', response: 'ShareStatus',
    needs: { method: 'moving_shares' } },
  SetShare: { kind: 'write', request: 'ShareRequest', response: 'ShareStatus',
    needs: { method: 'moving_shares' } },
  TakeRate: { kind: 'read', request: 'TakeRateRequest', response: 'TakeRateResponse' },
  StartMoves: { kind: 'change', request: 'StartMovesRequest', response: 'MovesResponse',
    needs: { method: 'moves', served_by: 'catalog' } },
  CancelMove: { kind: 'change', request: 'CancelMoveRequest', response: 'CountResponse',
    needs: { method: 'moves', served_by: 'catalog' } },
  CancelMoves: { kind: 'change', request: 'CancelMoveRequest', response: 'CancelMoveResponse',
    needs: { method: 'moves', served_by: 'catalog' } },
  ListMoves: { kind: 'read', request: 'ListMovesRequest', response: 'MovesResponse' },
  ConfirmStores: { kind: 'write', request: 'TargetRequest', response: 'CountResponse' },
  LocatePartition: { kind: 'write', request: 'LocateRequest', response: 'LocateResponse',
    needs: { method: 'moves', served_by: 'catalog' } },
  MoveStep: { kind: 'write', request: 'MoveStepRequest', response: 'CopyStatus',
    needs: { method: 'moves', served_by: 'paxos_group' } },
  CopyPartition: { kind: 'write', request: 'CopyRequest', response: 'CopyStatus', waits: true,
    needs: { method: 'moves', served_by: 'paxos_group' } },
  PutSchedule: { kind: 'change', request: 'ScheduleRequest', response: 'ScheduleResponse',
    needs: { method: 'schedules' } },
  GetSchedule: { kind: 'read', request: 'ScheduleRequest', response: 'ScheduleResponse',
    needs: { method: { feature: 'schedules', is_client_only: true } } },
  PauseSchedule: { kind: 'change', request: 'ScheduleRequest', response: 'ScheduleResponse',
    needs: { method: 'schedules' } },
  RunSchedule: { kind: 'change', request: 'ScheduleRequest', response: 'ScheduleResponse',
    needs: { method: 'schedules' } },
  DeleteSchedule: { kind: 'change', request: 'ScheduleRequest', response: 'ScheduleResponse',
    needs: { method: 'schedules' } },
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
export const ResultNote = { NONE: 0, STORED: 1, TOO_LARGE: 2, NOT_ENCODABLE: 3, NO_SPACE: 4 } as const;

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
