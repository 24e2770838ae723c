import { rm } from 'node:fs/promises';
import type { Logger } from '../../common/diagnostics/logger.js';
import { decodeChecked, encodeChecked } from '../../common/files/checked_json.js';
import { readPrivateFile, writePrivateFile } from '../../common/files/private_file.js';
import { errorMessage } from '../../errors.js';
import { allows } from '../../protocol/queues/keys.js';
import type { KeyCache } from './key_cache.js';

const FORMAT = 1;
const FILE_BYTES_MAX = 16 * 1024 * 1024;

/** The content of the file. It holds no secret: a key's id is a hash, and appears in audit lines too. */
interface Content {
  readonly keys_enabled: boolean;
  /** The keys that may monitor the whole cluster, by id: when each expires, or 0. */
  readonly monitors: Readonly<Record<string, number>>;
}

/**
 * Remembers who could read the cluster's status when the catalog's master last answered, because operators need the
 * status most when there is no master. With a file, it remembers that across a restart.
 */
export class LastKeys {
  readonly #cache: KeyCache;
  readonly #logger: Logger;
  #file: string | undefined;
  #content: Content | null = null;
  #written: Promise<void> = Promise.resolve();

  constructor(cache: KeyCache, logger: Logger) {
    this.#cache = cache;
    this.#logger = logger;
  }

  /** Whether keys are known to have been off. */
  get were_off(): boolean {
    return this.#content?.keys_enabled === false;
  }

  /** Whether the key with this id had the right `monitor` on all queues, and has not expired. */
  mayMonitor(id: string, wall_ms: number): boolean {
    const expires_at_ms = this.#content?.monitors[id];
    return expires_at_ms !== undefined && (expires_at_ms === 0 || wall_ms < expires_at_ms);
  }

  /** Loads the file, and keeps it current from then on. A damaged file counts as missing. */
  async open(file: string): Promise<void> {
    const text = await readPrivateFile(file, FILE_BYTES_MAX).catch(() => '');
    const decoded = text === null ? null : decodeChecked(text);
    const { format, ...content } = decoded?.fields ?? {};
    const is_sound = decoded?.is_verified === true && format === FORMAT;
    if (text !== null && !is_sound) this.#logger.warn({ file }, 'ignoring a damaged file, which will be rewritten');
    this.#content = is_sound ? (content as unknown as Content) : null;
    this.#cache.was_off_before_start = this.were_off;
    this.#file = file;
    void this.update();
  }

  /** Takes over the keys of the cache. Resolves once the file has them, and never rejects. */
  update(): Promise<void> {
    if (!this.#cache.was_confirmed) return this.#written;
    const monitors = this.#cache.entries().filter((key) => key.revoked_at_ms === 0 && allows(key.grants, 'monitor'));
    const content = {
      keys_enabled: this.#cache.was_enabled,
      monitors: Object.fromEntries(monitors.map(({ id, expires_at_ms }) => [id, expires_at_ms])),
    };
    if (JSON.stringify(content) === JSON.stringify(this.#content)) return this.#written;
    this.#content = content;
    const file = this.#file;
    if (file !== undefined) this.#written = this.#written.then(() => this.#write(file, content));
    return this.#written;
  }

  async #write(file: string, content: Content): Promise<void> {
    try {
      await writePrivateFile(file, encodeChecked({ format: FORMAT, ...content }));
    } catch (error) {
      this.#logger.warn({ file, error: errorMessage(error) }, 'cannot record who may read the status');
      // The old file may list a key that has been revoked since.
      await rm(file, { force: true }).catch(() => undefined);
    }
  }
}
