/** The JSON forms of queues, groups and their settings. */
import type { GroupEntry, QueueEntry, QueueSettings } from '../../protocol/messages.js';
import { QueueError } from '../../protocol/queues/errors.js';
import { PARTITIONS_MAX } from '../../protocol/queues/limits.js';
import { settingsOf } from '../../protocol/queues/settings.js';
import type { QueueStats } from '../../store_client/queues/admin_client.js';
import type { QueueClient } from '../../store_client/queues/queue_client.js';
import { Count, duration, formatInstant, instant, leaseMs, Name } from './fields.js';
import { Problem, problemOf } from './problem.js';
import { type Static, type TObject, Type } from './schema.js';

/** How long a reply waits for the counts of a queue. */
export const COUNTS_WAIT_MS = 5_000;

/** The settings that a group may override. */
export const GROUP_SETTINGS = {
  lease_ms: leaseMs('How long a worker may hold a message before it is delivered again.'),
  max_attempts: Type.Integer({
    minimum: 0,
    description: 'The failed deliveries after which a message becomes a dead letter; 0 means unlimited.',
  }),
  backoff_min_ms: duration('The wait before the first retry. It doubles with each further retry.'),
  backoff_max_ms: duration('The longest wait before a retry.'),
  rate_per_s: Type.Nullable(Type.Number({ minimum: 0, description: 'The most deliveries per second to each group.' })),
  tenant_concurrency: Type.Nullable(
    Type.Integer({ minimum: 0, description: 'The most messages of one tenant that each group has in flight.' }),
  ),
  tenant_rate_per_s: Type.Nullable(
    Type.Number({ minimum: 0, description: "The most deliveries per second of one tenant's messages to each group." }),
  ),
};

/** The settings of a queue. */
export const QUEUE_SETTINGS = {
  partitions: Type.Integer({ minimum: 1, maximum: PARTITIONS_MAX, description: 'Fixed at creation.' }),
  ...GROUP_SETTINGS,
  dedup_window_ms: duration('How long the queue remembers a `dedup_id`.'),
  history_ms: duration('How long a message and its status stay available, counted from when it became ready.'),
  max_bytes: Type.Nullable(Type.Integer({ minimum: 0, description: 'A queue of this size refuses sends.' })),
  delay_ms: duration('The delay of a message that sets none.'),
  retention_ms: Type.Nullable(duration('Unconsumed messages of this age expire.')),
  dead_letter_queue: Type.Nullable(Name),
  keep_results: Type.Boolean({
    description: "Whether the SDK stores a handler's return value as the result of its message.",
  }),
  tags: Type.Record(Type.String(), { description: 'Labels that the server does not interpret.' }),
};

const CountsError = Type.Optional(Problem);

/** The fields of a group. Its settings are those in effect. */
export const GROUP_FIELDS = {
  name: Type.String(),
  consumes_by: Type.Enum(['lease', 'cursor'], { description: 'A group from the configuration files uses cursors.' }),
  paused: Type.Boolean(),
  pushes: Type.Optional(Type.Boolean({ description: 'True while the group pushes its messages to a URL.' })),
  ...GROUP_SETTINGS,
  ...Type.AllOptional({
    ready: Count,
    in_flight: Count,
    delayed: Count,
    dead: Count,
    oldest_ready_age_ms: Count,
    workers: Count,
    received: Count,
    acknowledged: Count,
    failed: Type.Integer({ description: 'The attempts that were rejected or whose leases expired.' }),
    dead_lettered: Count,
    expired: Count,
    discarded: Count,
  }),
  counts_error: CountsError,
};

const WITHOUT_COUNTS = 'If a partition does not answer, `counts_error` replaces the counts.';

/** The schema of a group. */
export const Group = Type.Object(GROUP_FIELDS, { title: 'Group', description: `A group. ${WITHOUT_COUNTS}` });

/** The schema of a queue. */
export const Queue = Type.Object(
  {
    name: Type.String(),
    ...QUEUE_SETTINGS,
    partitions: Count,
    placement: Type.Array(Type.Integer(), { description: 'The store of each partition.' }),
    groups: Type.Array(Group),
    ...Type.AllOptional({
      pub_id: Type.Integer({ description: 'Set if the queue is a pub from the configuration files.' }),
      created_at: instant('When the queue was created.'),
      updated_at: instant('When its settings or groups last changed.'),
      sent: Count,
      history_bytes: Type.Integer({ description: 'The size of the history, with its errors and results.' }),
      history_since: instant('When the oldest message of the history became ready. It is missing if there is none.'),
      bytes: Count,
      waiting_sends: Type.Integer({
        description: 'The messages of acks and schedules that have not reached their queues.',
      }),
      oldest_waiting_send_age_ms: Count,
    }),
    counts_error: CountsError,
  },
  { title: 'Queue', description: `A queue. ${WITHOUT_COUNTS}` },
);

/**
 * Programs pass a reply back as settings, after they have removed the other fields that they know. A request therefore
 * accepts and ignores every field that replies have gained since release 0.2.0.
 */
function ignoredFields(fields: object, names: readonly string[]): object {
  const description = 'Ignored, so that the settings in a reply can be passed back.';
  const listed = Object.entries(fields).filter(([name]) => names.includes(name));
  return Object.fromEntries(listed.map(([name, schema]) => [name, { ...schema, description }]));
}

/** The fields of a queue that a request may repeat without effect. */
export const IGNORED_QUEUE_FIELDS = ignoredFields(Queue.properties, [
  'placement',
  'history_bytes',
  'history_since',
  'waiting_sends',
  'oldest_waiting_send_age_ms',
]);

/** The fields of a group that a request may repeat without effect. */
export const IGNORED_GROUP_FIELDS = ignoredFields(GROUP_FIELDS, ['pushes', 'failed']);

/** The counts of a queue, the reason why they are missing, or undefined if they are not wanted. */
export type Counts = QueueStats | QueueError | undefined;

/** Converts the settings in a request. The store writes "none" as 0 or as an empty text. */
export function settingsFromJson(json: Partial<Static<TObject<typeof QUEUE_SETTINGS>>>): Partial<QueueSettings> {
  const {
    rate_per_s,
    tenant_concurrency,
    tenant_rate_per_s,
    max_bytes,
    retention_ms,
    dead_letter_queue,
    tags,
    ...rest
  } = json;
  const plain = Object.entries(rest).filter(([name]) => Object.hasOwn(QUEUE_SETTINGS, name));
  return {
    ...(Object.fromEntries(plain) as typeof rest),
    ...(rate_per_s !== undefined && { rate_per_s: rate_per_s ?? 0 }),
    ...(tenant_concurrency !== undefined && { tenant_concurrency: tenant_concurrency ?? 0 }),
    ...(tenant_rate_per_s !== undefined && { tenant_rate_per_s: tenant_rate_per_s ?? 0 }),
    ...(max_bytes !== undefined && { max_bytes: max_bytes ?? 0 }),
    ...(retention_ms !== undefined && { retention_ms: retention_ms ?? 0 }),
    ...(dead_letter_queue !== undefined && { dead_letter_queue: dead_letter_queue ?? '' }),
    ...(tags !== undefined && { tags: Object.entries(tags).map(([name, value]) => ({ name, value })) }),
  };
}

/** Reads the counts of a queue. A failure is a result, because it must not hide the queue or a successful change. */
export function readCounts(client: QueueClient, queue: QueueEntry, timeout_ms = COUNTS_WAIT_MS): Promise<Counts> {
  return client.admin.statsOf(queue, { timeout_ms }).catch((error: unknown) => {
    if (error instanceof QueueError) return error;
    throw error;
  });
}

/** Converts a queue. */
export function queueJson(queue: QueueEntry, counts: Counts): Static<typeof Queue> {
  const { name, pub_id, created_at_ms, updated_at_ms } = queue;
  const settings = settingsOf(queue);
  return {
    name,
    ...(pub_id !== 0 && { pub_id }),
    ...settings,
    partitions: queue.partitions.length,
    placement: queue.partitions.map(({ store_id }) => store_id),
    ...groupSettingsJson(settings),
    max_bytes: settings.max_bytes || null,
    retention_ms: settings.retention_ms || null,
    dead_letter_queue: settings.dead_letter_queue || null,
    tags: Object.fromEntries(settings.tags.map((tag) => [tag.name, tag.value])),
    ...(created_at_ms > 0 && { created_at: formatInstant(created_at_ms), updated_at: formatInstant(updated_at_ms) }),
    ...(counts instanceof QueueError
      ? { counts_error: problemOf(counts) }
      : counts && {
          sent: counts.sent,
          history_bytes: counts.history_bytes,
          ...(counts.history_since_ms > 0 && { history_since: formatInstant(counts.history_since_ms) }),
          bytes: counts.bytes,
          waiting_sends: counts.waiting_sends,
          oldest_waiting_send_age_ms: counts.oldest_waiting_send_age_ms,
        }),
    groups: queue.groups.map((group) => groupJson(queue, group, counts)),
  };
}

/** Converts a group. */
export function groupJson(queue: QueueEntry, group: GroupEntry, counts: Counts): Static<typeof Group> {
  const { name, paused, uses_cursors } = group;
  return {
    name,
    consumes_by: uses_cursors ? 'cursor' : 'lease',
    paused,
    ...(group.push !== undefined && { pushes: true }),
    ...groupSettingsJson(settingsOf(queue, group)),
    ...(counts instanceof QueueError
      ? { counts_error: problemOf(counts) }
      : counts?.groups.find((each) => each.name === name)),
  };
}

function groupSettingsJson(settings: QueueSettings): Static<TObject<typeof GROUP_SETTINGS>> {
  const { lease_ms, max_attempts, backoff_min_ms, backoff_max_ms } = settings;
  return {
    lease_ms,
    max_attempts,
    backoff_min_ms,
    backoff_max_ms,
    rate_per_s: settings.rate_per_s || null,
    tenant_concurrency: settings.tenant_concurrency || null,
    tenant_rate_per_s: settings.tenant_rate_per_s || null,
  };
}
