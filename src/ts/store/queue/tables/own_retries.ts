import type { QueueSettings, RetrySettings } from '../../../protocol/messages.js';
import { RowTable } from './row_table.js';

/** The key is the message's id. */
const COLUMNS = { max_attempts: 'attempts', backoff_min_ms: 'time_ms', backoff_max_ms: 'key_hash' } as const;

/** The settings that decide what follows a failed attempt. */
export type Retries = Pick<QueueSettings, 'max_attempts' | 'backoff_min_ms' | 'backoff_max_ms'>;

/** The retry settings with which single messages were sent. They override those of the groups. */
export class OwnRetries {
  readonly rows = new RowTable(COLUMNS);

  set(id: number, { max_attempts, backoff_min_ms, backoff_max_ms }: RetrySettings): void {
    this.rows.put({ key: id, max_attempts, backoff_min_ms, backoff_max_ms });
  }

  /** The settings that a message was sent with, if it has any. */
  get(id: number): RetrySettings | undefined {
    const row = this.rows.get(id);
    if (row === undefined) return undefined;
    const { max_attempts, backoff_min_ms, backoff_max_ms } = row;
    return { max_attempts, backoff_min_ms, backoff_max_ms };
  }

  /** The settings that apply to a message in a group with these settings. */
  applyTo(id: number, settings: Retries): Retries {
    const row = this.rows.get(id);
    if (row === undefined) return settings;
    return {
      max_attempts: row.max_attempts || settings.max_attempts,
      backoff_min_ms: row.backoff_min_ms < 0 ? settings.backoff_min_ms : row.backoff_min_ms,
      // The group's longest backoff must not cut the first one that the message has asked for.
      backoff_max_ms:
        row.backoff_max_ms < 0 ? Math.max(settings.backoff_max_ms, row.backoff_min_ms) : row.backoff_max_ms,
    };
  }
}
