/** The rules for changing the push settings of a group, in the style of cluster/catalog/master/changes.ts. */
import { isDeepStrictEqual } from 'node:util';
import type { Environment } from '../../../../common/time/environment.js';
import type { PushSettings, QueueEntry, ReplacedSecret, SetPushRequest } from '../../../../protocol/messages.js';
import { checkArgument, checkInteger, QueueError } from '../../../../protocol/queues/errors.js';
import {
  checkPushSettings,
  checkSecret,
  PUSH_GROUPS_MAX,
  REPLACED_SECRETS_MAX,
  ROTATION_MS,
  ROTATION_MS_MAX,
  replacedSecretsOf,
} from '../../../../protocol/queues/push.js';
import { findGroup, withGroup } from '../../../cluster/catalog/master/changes.js';
import { digestOf } from '../../../queue/digests.js';

/**
 * Returns the queue with the group's new push settings, or the given entry if nothing changes. `push_groups` is the
 * number of groups in the cluster that push. Throws QueueError.
 */
export function setPush(
  entry: QueueEntry,
  request: SetPushRequest,
  push_groups: number,
  environment: Environment,
): QueueEntry {
  if (entry.pub_id !== 0) throw new QueueError('defined_in_files', `"${entry.name}" is a pub: only named queues push`);
  const group = findGroup(entry, request.group, 0);
  const before = group.push;
  if (request.push === undefined) return before === undefined ? entry : withGroup(entry, { ...group, push: undefined });
  if (before === undefined && push_groups >= PUSH_GROUPS_MAX) {
    throw new QueueError(
      'too_many_groups',
      `at most ${PUSH_GROUPS_MAX} groups of a cluster may push: turn off the push of another`,
    );
  }
  const after = changedSettings(before, request.push, request, Math.floor(environment.wall_ms()));
  if (isDeepStrictEqual(after, before)) return entry;
  return withGroup(entry, { ...group, push: { ...after, revision: environment.random() + 1 } });
}

/** Identifies the change that a request belongs to; empty if the request does not say. */
export function changeDigestOf({ change }: SetPushRequest): string {
  return change === undefined ? '' : Buffer.from(digestOf(change.id)).toString('base64');
}

/** Headers may hold credentials that no caller can read back, so a new URL must not take them to another host. */
function checkSameReceiver(before: PushSettings | undefined, wanted: PushSettings): void {
  const is_same = before !== undefined && new URL(before.url).origin === new URL(wanted.url).origin;
  checkArgument(
    is_same,
    'only a push to the same host keeps its headers: give them again, or give an empty set',
    'headers',
  );
}

function changedSettings(
  before: PushSettings | undefined,
  wanted: PushSettings,
  request: SetPushRequest,
  now_ms: number,
): PushSettings {
  const { random_secret, rotate_secret, rotation_ms } = request;
  checkPushSettings(wanted);
  if (rotation_ms !== -1) checkInteger('rotation_ms', rotation_ms, 0, ROTATION_MS_MAX);
  const given = wanted.credentials?.secret ?? '';
  const old = before?.credentials;
  const sourceOf = (name: string): PushSettings => (request.unnamed.includes(name) ? (before ?? wanted) : wanted);
  const keeps_headers = request.keeps_headers || (request.unnamed.includes('headers') && Boolean(before?.header_count));
  if (keeps_headers) checkSameReceiver(before, wanted);
  const headers = (keeps_headers ? old : wanted.credentials)?.headers ?? [];
  const is_random = given === '' && (old === undefined || rotate_secret);
  const secret = is_random ? random_secret : given || (old?.secret ?? '');
  checkSecret(secret);
  let generated_by = old?.generated_by ?? '';
  let replaced = before === undefined ? [] : replacedSecretsOf(before);
  if (secret !== old?.secret) {
    const until_ms = now_ms + (rotation_ms === -1 ? ROTATION_MS : rotation_ms);
    replaced = replaced.filter((each) => each.secret !== secret);
    if (old !== undefined) replaced.unshift({ secret: old.secret, until_ms });
    generated_by = is_random ? changeDigestOf(request) : '';
  }
  const [previous, ...other_secrets] = stillSigning(replaced, rotation_ms, now_ms);
  return {
    url: wanted.url,
    concurrency: sourceOf('concurrency').concurrency,
    timeout_ms: sourceOf('timeout_ms').timeout_ms,
    revision: before?.revision ?? 0,
    header_count: headers.length,
    rotation_ends_ms: previous?.until_ms ?? 0,
    credentials: { secret, previous_secret: previous?.secret ?? '', headers, generated_by, other_secrets },
  };
}

/** The replaced secrets that sign after a change, latest end first. A given `rotation_ms` limits all of them. */
function stillSigning(replaced: readonly ReplacedSecret[], rotation_ms: number, now_ms: number): ReplacedSecret[] {
  const until_ms_max = rotation_ms === -1 ? Number.POSITIVE_INFINITY : now_ms + rotation_ms;
  const signing = replaced
    .map(({ secret, until_ms }) => ({ secret, until_ms: Math.min(until_ms, until_ms_max) }))
    .filter(({ until_ms }) => until_ms > now_ms);
  // A receiver that follows the rotations has a recent secret, and one that has missed them all has the oldest.
  if (signing.length > REPLACED_SECRETS_MAX) signing.splice(-2, 1);
  return signing.sort((one, other) => other.until_ms - one.until_ms);
}
