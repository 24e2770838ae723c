/** Reloads the configuration files while a program runs. */

import { type FSWatcher, statSync, watch } from 'node:fs';
import { dirname, resolve } from 'node:path';
import { EventChannel } from '../common/diagnostics/event_channel.js';
import type { Logger } from '../common/diagnostics/logger.js';
import { errorMessage, PhxError } from '../errors.js';
import { type GlobalConfig, loadGlobalConfig } from './global_config.js';

/** The polling interval. File system events report most changes sooner. */
const POLL_MS = 2_000;
/** How long the files must stay unchanged before they are read, because several are often edited together. */
const SETTLE_MS = 300;

/** Events for accepted and refused reloads. `config` is the path of the global file. */
export const config_events = {
  reload: new EventChannel<{ readonly config: string }>('phxqueue:config:reload'),
  reload_fail: new EventChannel<{ readonly config: string; readonly reason: string }>('phxqueue:config:reload_fail'),
};

/** Options of `ConfigWatch`. */
export interface ConfigWatchOptions {
  /** The active configuration. Its paths are relative to `base`. */
  readonly config: GlobalConfig;
  readonly base?: string;
  /** Applies a new configuration. To refuse it, throws PhxError CONFIG without having changed anything. */
  readonly accept: (config: GlobalConfig) => void;
  readonly logger: Logger;
  readonly poll_ms?: number;
  readonly settle_ms?: number;
}

/** Reload statistics, for metrics and status pages. */
export interface ConfigState {
  /** When the active configuration was loaded, in Unix milliseconds. */
  readonly loaded_at_ms: number;
  readonly reloads: number;
  readonly reload_failures: number;
  /** Why the files on disk were refused; null unless the last reload failed. */
  readonly refused: string | null;
}

/**
 * Watches the configuration files and reloads them when they change. All files are loaded and validated together; if
 * they are invalid, the active configuration stays. The watch does not keep the process alive.
 */
export class ConfigWatch {
  readonly #options: ConfigWatchOptions;
  readonly #poll_timer: NodeJS.Timeout;
  #settle_timer: NodeJS.Timeout | undefined;
  readonly #watchers: FSWatcher[] = [];
  #config: GlobalConfig;
  /** The files' fingerprint (inode, times and size) when they were last read. */
  #last_fingerprint: string;
  #loaded_at_ms = Date.now();
  #reloads = 0;
  #reload_failures = 0;
  #refused: string | null = null;

  /** Starts watching. Call it right after loading `config`: changes made in between are not detected. */
  constructor(options: ConfigWatchOptions) {
    this.#options = options;
    this.#config = options.config;
    this.#last_fingerprint = this.#fingerprint();
    this.#poll_timer = setInterval(() => this.#poll(), options.poll_ms ?? POLL_MS);
    this.#poll_timer.unref();
    this.#watchFolders();
  }

  get state(): ConfigState {
    return {
      loaded_at_ms: this.#loaded_at_ms,
      reloads: this.#reloads,
      reload_failures: this.#reload_failures,
      refused: this.#refused,
    };
  }

  close(): void {
    clearInterval(this.#poll_timer);
    clearTimeout(this.#settle_timer);
    for (const watcher of this.#watchers.splice(0)) watcher.close();
  }

  /**
   * Schedules a reload if the files changed. After a refused reload it schedules one in any case, because the error may
   * be in a newly named file, which is not watched yet.
   */
  #poll(): void {
    if (this.#settle_timer !== undefined) return;
    if (this.#refused === null && this.#fingerprint() === this.#last_fingerprint) return;
    this.#whenSettled();
  }

  #whenSettled(): void {
    const fingerprint = this.#fingerprint();
    this.#settle_timer = setTimeout(() => {
      this.#settle_timer = undefined;
      if (this.#fingerprint() !== fingerprint) this.#whenSettled();
      else this.#reload(fingerprint);
    }, this.#options.settle_ms ?? SETTLE_MS);
    this.#settle_timer.unref();
  }

  #reload(fingerprint: string): void {
    const { base, accept, logger } = this.#options;
    const warnings: string[] = [];
    const { file } = this.#config;
    const files_before = this.#files().join();
    try {
      const onWarning = (line: string): void => void warnings.push(line);
      const config = loadGlobalConfig(file, { onWarning, ...(base === undefined ? {} : { base }) });
      accept(config);
      this.#config = config;
    } catch (error) {
      if (!(error instanceof PhxError)) throw error;
      this.#refuse(error.message, fingerprint);
      return;
    }
    // Keep the fingerprint from before the read, so that the next poll detects a change made during it.
    this.#last_fingerprint = this.#files().join() === files_before ? fingerprint : this.#fingerprint();
    this.#refused = null;
    this.#loaded_at_ms = Date.now();
    this.#reloads += 1;
    for (const line of warnings) logger.warn(line);
    logger.info({ file }, 'configuration reloaded');
    config_events.reload.publish({ config: file });
    this.#watchFolders();
  }

  /** Logs and counts each refusal once, however often the same files are retried. */
  #refuse(reason: string, fingerprint: string): void {
    const is_new = reason !== this.#refused || fingerprint !== this.#last_fingerprint;
    this.#last_fingerprint = fingerprint;
    this.#refused = reason;
    if (!is_new) return;
    const { file } = this.#config;
    this.#reload_failures += 1;
    this.#options.logger.error({ reason }, 'changed configuration refused, keeping the previous one');
    config_events.reload_fail.publish({ config: file, reason });
  }

  /** The absolute paths of all files of the active configuration. */
  #files(): string[] {
    const named = this.#config.topics.flatMap(({ info }) => [
      info.topic_config_path,
      info.consumer_config_path,
      info.store_config_path,
      info.scheduler_config_path,
      info.lock_config_path,
    ]);
    const files = [this.#config.file, ...named.filter((path) => path !== '')];
    return files.map((path) => resolve(this.#options.base ?? '.', path));
  }

  /** Returns a string that changes whenever a file is written, replaced or removed. */
  #fingerprint(): string {
    return this.#files().map(fingerprintOf).join('\n');
  }

  /** Watches folders rather than files, because a file is often replaced by a rename. */
  #watchFolders(): void {
    for (const watcher of this.#watchers.splice(0)) watcher.close();
    for (const folder of new Set(this.#files().map((file) => dirname(file)))) {
      try {
        const watcher = watch(folder, { persistent: false }, () => this.#poll());
        // A failed watcher can simply be closed, because polling still detects changes.
        watcher.on('error', () => watcher.close());
        this.#watchers.push(watcher);
      } catch (error) {
        this.#options.logger.info({ folder, error: errorMessage(error) }, 'cannot watch folder, polling instead');
      }
    }
  }
}

function fingerprintOf(path: string): string {
  try {
    const { ino, mtimeNs, ctimeNs, size } = statSync(path, { bigint: true });
    return [path, ino, mtimeNs, ctimeNs, size].join(' ');
  } catch {
    return `${path} is not there`;
  }
}
