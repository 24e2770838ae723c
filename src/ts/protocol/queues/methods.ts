/**
 * This folder holds the parts of named queues that stores and their clients share: methods, errors, limits, settings
 * and ids. This file lists the RPC methods. proto/queues.proto documents their messages.
 */
import type { Init, Messages } from '../messages.js';

/** The request and response message of each method. */
export const QUEUE_METHODS = {
  CreateQueue: ['QueueRequest', 'QueueResponse'],
  GetQueue: ['QueueRequest', 'QueueResponse'],
  UpdateQueue: ['QueueRequest', 'QueueResponse'],
  DeleteQueue: ['QueueRequest', 'QueueResponse'],
  ListQueues: ['ListQueuesRequest', 'ListQueuesResponse'],
  PutGroup: ['GroupRequest', 'QueueResponse'],
  PauseGroup: ['GroupRequest', 'QueueResponse'],
  DeleteGroup: ['GroupRequest', 'QueueResponse'],
  SetPush: ['SetPushRequest', 'PushResponse'],
  GetPush: ['GroupRequest', 'PushResponse'],
  ClaimPushes: ['ClaimPushesRequest', 'ClaimPushesResponse'],
  CreateKey: ['CreateKeyRequest', 'CreateKeyResponse'],
  RevokeKey: ['RevokeKeyRequest', 'CountResponse'],
  WatchKeys: ['WatchKeysRequest', 'WatchKeysResponse'],
  Send: ['SendRequest', 'SendResponse'],
  Lease: ['LeaseRequest', 'LeaseResponse'],
  Subscribe: ['LeaseRequest', 'LeaseResponse'],
  Unsubscribe: ['UnsubscribeRequest', 'CountResponse'],
  Confirm: ['ConfirmRequest', 'CountResponse'],
  Watch: ['WatchRequest', 'WatchResponse'],
  Settle: ['SettleRequest', 'SettleResponse'],
  ReplayGroup: ['ReplayGroupRequest', 'CountResponse'],
  PurgeGroup: ['PurgeRequest', 'CountResponse'],
  PurgeMatching: ['PurgeMatchingRequest', 'PurgeMatchingResponse'],
  ListTenants: ['ListTenantsRequest', 'ListTenantsResponse'],
  RedriveMessages: ['DeadMessagesRequest', 'DeadMessagesResponse'],
  DropMessages: ['DeadMessagesRequest', 'DeadMessagesResponse'],
  CancelMessage: ['MessageRequest', 'CountResponse'],
  FindMessage: ['MessageRequest', 'MessagesResponse'],
  AwaitMessage: ['MessageRequest', 'MessagesResponse'],
  RescheduleMessage: ['RescheduleRequest', 'CountResponse'],
  RemoveMatchingDead: ['MatchingDeadRequest', 'ScanResponse'],
  ReturnMessages: ['ReturnRequest', 'ScanResponse'],
  ListWorkers: ['TargetRequest', 'WorkersResponse'],
  ListMessages: ['ListMessagesRequest', 'MessagesResponse'],
  ListSources: ['SourceRequest', 'SourcesResponse'],
  DeleteSource: ['SourceRequest', 'CountResponse'],
  ListWaitingSends: ['ListSendsRequest', 'ListSendsResponse'],
  DropWaitingSends: ['DropSendsRequest', 'CountResponse'],
  ReportWorkers: ['ReportWorkersRequest', 'CountResponse'],
  GetStats: ['TargetRequest', 'PartitionStats'],
  GetTotals: ['TargetRequest', 'TotalsResponse'],
  InstallPartition: ['InstallRequest', 'CountResponse'],
  ClosePartition: ['TargetRequest', 'CountResponse'],
  TakeRate: ['TakeRateRequest', 'TakeRateResponse'],
  PutSchedule: ['ScheduleRequest', 'ScheduleResponse'],
  GetSchedule: ['ScheduleRequest', 'ScheduleResponse'],
  PauseSchedule: ['ScheduleRequest', 'ScheduleResponse'],
  RunSchedule: ['ScheduleRequest', 'ScheduleResponse'],
  DeleteSchedule: ['ScheduleRequest', 'ScheduleResponse'],
  ListSchedules: ['ListSchedulesRequest', 'ListSchedulesResponse'],
  CheckRun: ['CheckRunRequest', 'CheckRunResponse'],
} as const;

/** The name of an RPC method of named queues. */
export type QueueMethod = keyof typeof QUEUE_METHODS;

/** The methods that change no replicated state, so that the outcome of a failed call is never in doubt. */
export const READ_METHODS: ReadonlySet<QueueMethod> = new Set([
  'GetQueue',
  'ListQueues',
  'GetPush',
  'ClaimPushes',
  'WatchKeys',
  'Watch',
  'Unsubscribe',
  'Confirm',
  'FindMessage',
  'AwaitMessage',
  'ListWorkers',
  'ListMessages',
  'ListTenants',
  'ListSources',
  'ListWaitingSends',
  'ReportWorkers',
  'GetStats',
  'GetTotals',
  'TakeRate',
  'GetSchedule',
  'ListSchedules',
  'CheckRun',
]);

/** The administrative changes, whose requests have a `ChangeStamp`. */
export const CHANGE_METHODS: ReadonlySet<QueueMethod> = new Set([
  'CreateQueue',
  'UpdateQueue',
  'DeleteQueue',
  'PutGroup',
  'PauseGroup',
  'DeleteGroup',
  'SetPush',
  'CreateKey',
  'RevokeKey',
  'ReplayGroup',
  'PurgeGroup',
  'PurgeMatching',
  'RedriveMessages',
  'DropMessages',
  'CancelMessage',
  'RescheduleMessage',
  'RemoveMatchingDead',
  'ReturnMessages',
  'PutSchedule',
  'PauseSchedule',
  'RunSchedule',
  'DeleteSchedule',
  'DropWaitingSends',
]);

/**
 * The methods that act on whatever messages a group has at the time. After a request that may have been executed, a
 * client repeats one only if the store records changes. Otherwise the earlier request could arrive last, and affect
 * messages sent after the call had succeeded.
 */
export const UNREPEATABLE_METHODS: ReadonlySet<QueueMethod> = new Set([
  'ReplayGroup',
  'PurgeGroup',
  'RedriveMessages',
  'DropMessages',
]);

/** The decoded request of a method. */
export type RequestOf<Method extends QueueMethod> = Messages[(typeof QUEUE_METHODS)[Method][0]];

/** The decoded response of a method. */
export type ResponseOf<Method extends QueueMethod> = Messages[(typeof QUEUE_METHODS)[Method][1]];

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

/** The state of a message in one group. A settled message is kept only for replays or for other groups. */
export type MessageState = (typeof LISTED_STATES)[number] | 'settled';
