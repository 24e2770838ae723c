import type { Logger } from '../../common/diagnostics/logger.js';
import { errorMessage, isCorruption } from '../../errors.js';
import type { LogEngine, LogEntry } from '../../wal/engine.js';
import type { CheckpointStore } from '../checkpoint/store.js';
import { replicaNumberOf } from '../core/member_ids.js';
import type { Effect, Message } from '../core/types.js';
import { entryOf, isKnownChosen } from './records.js';

/** Dependencies of a `FetchService`. */
export interface FetchServiceOptions {
  readonly log: LogEngine;
  readonly checkpoints: CheckpointStore;
  /** Maximum total size of the values in one reply. */
  readonly learn_bytes_max: number;
  readonly logger: Logger;
  /** Sends a reply. Never called after `close`. */
  readonly send: (to: number, group: number, message: Message) => void;
  /** Called when a peer requests entries that have been truncated. */
  readonly onTruncated: (to: number, group: number) => void;
  /** Called when a peer requests a damaged entry. */
  readonly onDamaged: (group: number, instance: number) => void;
}

/** Serves chosen entries from the log to peers that are catching up, with one read at a time per group and peer. */
export class FetchService {
  readonly #options: FetchServiceOptions;
  readonly #serving = new Set<string>();
  #closed = false;

  constructor(options: FetchServiceOptions) {
    this.#options = options;
  }

  /** Suppresses the replies of reads in flight. */
  close(): void {
    this.#closed = true;
  }

  serve(group: number, { to, from, through }: Effect & { type: 'serve_fetch' }): void {
    const { logger, checkpoints, onTruncated, onDamaged } = this.#options;
    const key = `${group} ${to}`;
    if (from < (checkpoints.record(group)?.first_retained ?? 1)) {
      onTruncated(to, group);
      return;
    }
    if (this.#serving.has(key)) return;
    this.#serving.add(key);
    this.#read(group, from, through)
      .then((entries) => {
        const learned = entries.map(({ instance, body }) => entryOf(instance, body));
        const record = checkpoints.record(group);
        const unknown = learned.findIndex((entry) => !isKnownChosen(record, entry));
        if (unknown >= 0) learned.length = unknown;
        if (!this.#closed) this.#options.send(to, group, { type: 'learn', entries: learned });
      })
      .catch((error: unknown) => {
        logger.warn(
          { group, from, replica: replicaNumberOf(to), error: errorMessage(error) },
          'cannot serve entries to peer',
        );
        if (!this.#closed && isCorruption(error)) onDamaged(group, from);
      })
      .finally(() => this.#serving.delete(key));
  }

  /** Rejects with LOG_CORRUPT only if entry `from` is damaged, so that a peer gets the intact entries before it. */
  async #read(group: number, from: number, through: number): Promise<LogEntry[]> {
    const { log, learn_bytes_max } = this.#options;
    try {
      return await log.readRange(group, from, through, learn_bytes_max);
    } catch (error) {
      if (from === through || !isCorruption(error)) throw error;
      return log.readRange(group, from, from, learn_bytes_max);
    }
  }
}
