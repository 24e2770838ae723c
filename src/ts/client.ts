/** The entry point `phxqueue/client`: the SDK for named queues alone. `phxqueue` exports all of it too. */

export type { LogFields, Logger, LogMethod } from './common/diagnostics/logger.js';
export { type BodyCodec, type BodyOptions, type BodySchema, bytesCodec, textCodec } from './sdk/body.js';
export { Client, type ConnectOptions, connect, createClient } from './sdk/client.js';
export type { CreateQueueOptions, FilteredQueueOptions } from './sdk/create_queue.js';
export { NonRetryableError, PhxQueueError } from './sdk/errors.js';
export { toEventStream } from './sdk/event_stream.js';
export { type HandleBatchEvent, type HandleEvent, queue_events, type SendEvent } from './sdk/events.js';
export type { FollowOptions } from './sdk/follow.js';
export { Group, type ReplayOptions } from './sdk/group.js';
export { type KindHandler, MessageKind, type SendTarget } from './sdk/kind.js';
export type { PushInfo, PushOptions } from './sdk/push.js';
export { Queue, type ReceiveOptions, type RedriveOptions } from './sdk/queue.js';
export type { ScheduleInfo, ScheduleOptions } from './sdk/schedules.js';
export type { MessageOptions } from './sdk/sending/outgoing.js';
export { type BatchMessage, SendBatchError, type SendOptions } from './sdk/sending/send_calls.js';
export type { SentMessage } from './sdk/sending/send_request.js';
export { Source, type SourceInfo, type SourceSendOptions, type SourceSendResult } from './sdk/sending/source.js';
export type {
  DeadLetterOptions,
  DeadLetterSelection,
  FilteredGroup,
  GroupChanges,
  GroupInfo,
  GroupSettings,
  KindFilter,
  ListedMessage,
  ListingOptions,
  NewGroupSettings,
  NewQueueSettings,
  PeekOptions,
  PurgeFilter,
  QueueInfo,
  QueueSettings,
  TenantInfo,
} from './sdk/settings.js';
export type {
  AbortOptions,
  AbortResult,
  ChildCounts,
  DedupSelector,
  FailedAttempt,
  FinishedMessage,
  FinishedOptions,
  GroupStatus,
  MessageParent,
  MessageStatus,
  RecordedStep,
  RescheduleOptions,
  ResultOptions,
  RetryingStep,
  StatusDetails,
} from './sdk/status.js';
export type { TlsOptions } from './sdk/transport/connector.js';
export type { Outcome } from './sdk/wire.js';
export type { ChildMessage, ChildOutcome, JoinResult } from './sdk/workflows/children.js';
export { StepFailedError } from './sdk/workflows/errors.js';
export type { SignalOptions, SignalResult } from './sdk/workflows/signals.js';
export type {
  AsJson,
  InvokeOptions,
  JoinOptions,
  ReceivedSignal,
  RunOptions,
  SpawnOptions,
  Step,
  StepContext,
  StepRetry,
  WaitOptions,
} from './sdk/workflows/step.js';
export type { WorkKindsOptions } from './sdk/working/kind_router.js';
export {
  type AckOptions,
  Message,
  type MessageOrigin,
  type NackOptions,
  type PostponeOptions,
  StoredMessage,
} from './sdk/working/message.js';
export type {
  BatchHandler,
  BatchOptions,
  CloseOptions,
  LeaseOptions,
  MessageHandler,
  Worker,
  WorkOptions,
} from './sdk/working/worker_options.js';
