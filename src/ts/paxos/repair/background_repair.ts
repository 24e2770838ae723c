/**
 * This folder repairs damaged log records with copies from peers or from memory. entry_repair.ts handles damage found
 * at startup. This file connects the log's scrubber (its background check for damage) to record_replacer.ts, which
 * repairs a running replica.
 */
import { PhxError } from '../../errors.js';
import { DEFAULT_SCRUB_OPTIONS, Scrubber, type ScrubOptions, type ScrubStats } from '../../wal/repair/scrubber.js';
import type { PeerMessage } from '../transport/codec.js';
import { RecordReplacer, type RecordReplacerOptions } from './record_replacer.js';

/** Options of a `BackgroundRepair`. */
export interface BackgroundRepairOptions extends RecordReplacerOptions {
  readonly scrub?: ScrubOptions | undefined;
  /** Reports a fatal error. */
  readonly onFailure: (error: unknown) => void;
}

/** Finds and repairs damage in the log of a running node, from its construction until `close`. */
export class BackgroundRepair {
  readonly #replacer: RecordReplacer;
  readonly #scrubber: Scrubber;
  readonly #onFailure: (error: unknown) => void;

  constructor(options: BackgroundRepairOptions) {
    const { repair, scrub: limits = DEFAULT_SCRUB_OPTIONS, after, onFailure } = options;
    this.#replacer = new RecordReplacer(options);
    this.#scrubber = new Scrubber({ repair, source: this.#replacer, limits, after, onFailure });
    this.#onFailure = onFailure;
    this.#scrubber.start();
  }

  get stats(): ScrubStats {
    return this.#scrubber.stats;
  }

  /** Inspects a peer's message, which may answer a fetch for a damaged entry. */
  receive(group: number, from: number, message: PeerMessage): void {
    if (message.type === 'learn') this.#replacer.onLearn(group, from, message.entries);
  }

  /** Called when a read finds a damaged entry. Replaces it at once, because scrubbing a large log takes hours. */
  onDamaged(group: number, instance: number): void {
    this.#scrubber.expedite();
    this.#replacer.replaceEntry(group, instance).catch((error: unknown) => {
      // The log reports its own failure to the node's writer. After other operating errors the scrubber tries again.
      if (!(error instanceof PhxError)) this.#onFailure(error);
    });
  }

  close(): void {
    this.#scrubber.close();
    this.#replacer.close();
  }
}
