/** Asks before a shorter retention makes messages expire. */
import type { JSX } from 'preact';
import { formatDuration } from '../../common/time/duration.js';
import { queuePath, request } from '../api.js';
import type { Queue } from '../api_types.js';
import { clusterNow } from '../change_stamp.js';
import { sumCounts } from '../components/counts.js';
import { FormDialog } from '../components/dialog.js';
import { Notice } from '../components/feedback.js';
import { formatAge, plural } from '../format.js';

/** Says what a new retention would expire at once. Resolves to undefined if it expires nothing. */
export async function expiryWarning(
  name: string,
  retention_ms: number | null | undefined,
): Promise<string | undefined> {
  if (!retention_ms) return undefined;
  const queue = await request<Queue>('GET', queuePath(name));
  const is_shorter = queue.retention_ms === null || retention_ms < queue.retention_ms;
  const is_young = queue.created_at !== undefined && clusterNow() - Date.parse(queue.created_at) < retention_ms;
  if (!is_shorter || is_young) return undefined;
  const rule = `Those that became ready more than ${formatDuration(retention_ms)} ago expire at once.`;
  if (queue.counts_error !== undefined) return `The queue's messages cannot be counted. ${rule}`;
  if (queue.groups.length === 0)
    return queue.bytes ? `The queue keeps messages for its first group. ${rule}` : undefined;
  const { ready = 0, in_flight = 0, delayed = 0, oldest_ready_age_ms = 0 } = sumCounts(queue.groups);
  const backlog = `The queue has ${plural(ready + in_flight + delayed, 'unfinished message')}`;
  if (oldest_ready_age_ms >= retention_ms)
    return `${backlog}, and the oldest has waited for ${formatAge(oldest_ready_age_ms)}. ${rule}`;
  // The server reports no age for messages that run, or that wait for a retry.
  return in_flight + delayed > 0 ? `${backlog}. ${rule}` : undefined;
}

/** Shows such a warning, and saves the settings once the user has confirmed it. */
export function ExpiryDialog(props: { queue: string; warning: string; save: () => Promise<string> }): JSX.Element {
  const { queue, warning, save } = props;
  return (
    <FormDialog title={`Let old messages of ${queue} expire`} verb="Save" confirm_name={queue} submit={save}>
      <Notice tone="warning">{warning}</Notice>
      <p>No setting has been saved yet.</p>
    </FormDialog>
  );
}
