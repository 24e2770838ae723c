/** Describes the continuous backup in the cluster's status. */
import { formatRoughly } from '../../common/time/duration.js';
import type { ReplicaStatus } from '../../store_client/operator/status.js';
import type { ClusterJson } from './schemas.js';

/** An idle cluster gets a mark each minute. The alert PhxQueueBackupStale has the same limit. */
const MARK_AGE_MS_MAX = 5 * 60_000;

/** Returns the newest of the marks that the replicas know. One that was cut off knows only an older one. */
export function newestMark(marks: readonly ReplicaStatus['backup_mark'][]): ClusterJson['backup'] {
  const [newest] = marks.flatMap((mark) => mark ?? []).sort((one, other) => one.age_ms - other.age_ms);
  if (newest === undefined) return null;
  return { last_mark_at: new Date(newest.at_ms).toISOString(), last_mark_age_ms: newest.age_ms };
}

/** A stopped backup is no part of the verdict: no request fails, and it must not block a rolling restart. */
export function backupWarnings(backup: ClusterJson['backup']): string[] {
  if (backup === null || backup.last_mark_age_ms <= MARK_AGE_MS_MAX) return [];
  const age = formatRoughly(backup.last_mark_age_ms);
  return [
    `No backup follower has stored a mark for ${age}, so the continuous backup lacks the work since then. ` +
      'Start the follower and read its log, or run "phxqueue backup retire" if the backup has ended on purpose.',
  ];
}
