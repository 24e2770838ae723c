/** The rules for changing the push settings of a group, in the style of catalog/changes.ts. */
import { isDeepStrictEqual } from 'node:util';
import type { Environment } from '../../../../common/environment.js';
import type { PushSettings, QueueEntry, SetPushRequest } from '../../../../protocol/messages.js';
import { checkArgument, checkInteger, QueueError } from '../../../../protocol/queues/errors.js';
import {
  checkPushSettings,
  checkSecret,
  PUSH_GROUPS_MAX,
  ROTATION_MS,
  ROTATION_MS_MAX,
} from '../../../../protocol/queues/push.js';
import { digestOf } from '../../replicated/leases/digests.js';
import { findGroup, withGroup } from '../catalog/changes.js';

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
    throw new QueueError('too_many_groups', `at most ${PUSH_GROUPS_MAX} groups of a cluster may push`);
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
  checkArgument(is_same, 'only a push to the same host keeps its headers: give them again', 'headers');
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
  if (request.keeps_headers) checkSameReceiver(before, wanted);
  const headers = (request.keeps_headers ? old : wanted.credentials)?.headers ?? [];
  const is_random = given === '' && (old === undefined || rotate_secret);
  const secret = is_random ? random_secret : given || (old?.secret ?? '');
  checkSecret(secret);
  let { previous_secret = '', generated_by = '' } = old ?? {};
  let rotation_ends_ms = before?.rotation_ends_ms ?? 0;
  if (secret !== old?.secret) {
    previous_secret = old?.secret ?? '';
    rotation_ends_ms = now_ms + (rotation_ms === -1 ? ROTATION_MS : rotation_ms);
    generated_by = is_random ? changeDigestOf(request) : '';
  } else if (rotation_ms !== -1) {
    rotation_ends_ms = Math.min(rotation_ends_ms, now_ms + rotation_ms);
  }
  if (previous_secret === '' || rotation_ends_ms <= now_ms) [previous_secret, rotation_ends_ms] = ['', 0];
  return {
    url: wanted.url,
    concurrency: wanted.concurrency,
    timeout_ms: wanted.timeout_ms,
    revision: before?.revision ?? 0,
    header_count: headers.length,
    rotation_ends_ms,
    credentials: { secret, previous_secret, headers, generated_by },
  };
}
