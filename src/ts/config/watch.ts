/**
 * Picks up changed configuration files while a program runs. The whole set is loaded and checked first; one that cannot be
 * worked with is refused, and the running one stays.
 */

import { type FSWatcher, statSync, watch } from 'node:fs';
import { dirname, resolve } from 'node:path';
import { EventChannel } from '../common/event_channel.js';
import { errorMessage, PhxError } from '../errors.js';
import { type GlobalConfig, loadGlobalConfig } from './global_config.js';

/** How often the files are looked at, in milliseconds; the operating system tells of most changes sooner. */
const POLL_MS = 2_000;
/** How long files have to stay as they are before they are read, in milliseconds: several are often changed together. */
const SETTLE_MS = 300;

/** What becomes of changed files: `config` is the name of the global file. */
export const config_events = {
  reload: new EventChannel<{ readonly config: string }>('phxqueue:config:reload'),
  reload_fail: new EventChannel<{ readonly config: string; readonly reason: string }>('phxqueue:config:reload_fail'),
};

export type WatchLog = (level: 'info' | 'warn' | 'error', line: string) => void;

export interface ConfigWatchOptions {
  /** What runs now; from a path that was given relative to `base`. */
  readonly config: GlobalConfig;
  readonly base?: string;
  /** Puts a new set to work. Throws PhxError CONFIG to refuse it; then nothing may have changed. */
  readonly accept: (config: GlobalConfig) => void;
  readonly log: WatchLog;
  readonly poll_ms?: number;
  readonly settle_ms?: number;
}

/** Figures for metrics and status pages. */
export interface ConfigState {
  /** When the running set was loaded: milliseconds since 1970. */
  readonly loaded_at_ms: number;
  readonly reloads: number;
  readonly reload_failures: number;
  /** Why the files as they are now are not those that run; null if they are. */
  readonly refused: string | null;
}

/** See the head of this file. Its timers do not keep a process alive. */
export class ConfigWatch {
  readonly #options: ConfigWatchOptions;
  readonly #poll: NodeJS.Timeout;
  #settle: NodeJS.Timeout | undefined;
  #watchers: FSWatcher[] = [];
  #config: GlobalConfig;
  /** How the files looked when they were last read. */
  #read: string;
  #loaded_at_ms = Date.now();
  #reloads = 0;
  #reload_failures = 0;
  #refused: string | null = null;

  /** Begins to watch; to be made right after `config` was loaded. */
  constructor(options: ConfigWatchOptions) {
    this.#options = options;
    this.#config = options.config;
    this.#read = this.#looks();
    this.#poll = setInterval(() => this.#look(), options.poll_ms ?? POLL_MS);
    this.#poll.unref();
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
    clearInterval(this.#poll);
    clearTimeout(this.#settle);
    for (const watcher of this.#watchers) watcher.close();
    this.#watchers = [];
  }

  /** Reads the files if they changed, or could not be worked with the last time: what was missing may be elsewhere. */
  #look(): void {
    if (this.#settle !== undefined) return;
    if (this.#refused === null && this.#looks() === this.#read) return;
    this.#whenSettled();
  }

  #whenSettled(): void {
    const looks = this.#looks();
    this.#settle = setTimeout(() => {
      this.#settle = undefined;
      if (this.#looks() !== looks) this.#whenSettled();
      else this.#reload(looks);
    }, this.#options.settle_ms ?? SETTLE_MS);
    this.#settle.unref();
  }

  #reload(looks: string): void {
    const { base, accept, log } = this.#options;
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
      this.#refuse(error.message, looks);
      return;
    }
    // As they looked before they were read: a change in between is seen the next time.
    this.#read = this.#files().join() === files_before ? looks : this.#looks();
    this.#refused = null;
    this.#loaded_at_ms = Date.now();
    this.#reloads += 1;
    for (const line of warnings) log('warn', line);
    log('info', `configuration loaded anew from ${file}`);
    config_events.reload.publish({ config: file });
    this.#watchFolders();
  }

  /** Says and counts each finding once, however often the files are looked at. */
  #refuse(reason: string, looks: string): void {
    const isNews = reason !== this.#refused || looks !== this.#read;
    this.#read = looks;
    this.#refused = reason;
    if (!isNews) return;
    const { file } = this.#config;
    this.#reload_failures += 1;
    this.#options.log('error', `changed configuration refused, the one loaded before stays: ${reason}`);
    config_events.reload_fail.publish({ config: file, reason });
  }

  /** All files that the running set was read from. */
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

  /** A text that differs whenever a file was written, replaced or removed. */
  #looks(): string {
    return this.#files().map(lookOf).join('\n');
  }

  /** Folders rather than files: a file is often changed by putting another one in its place. */
  #watchFolders(): void {
    for (const watcher of this.#watchers) watcher.close();
    this.#watchers = [];
    for (const folder of new Set(this.#files().map((file) => dirname(file)))) {
      try {
        const watcher = watch(folder, { persistent: false }, () => this.#look());
        // The files are looked at from time to time anyway.
        watcher.on('error', () => watcher.close());
        this.#watchers.push(watcher);
      } catch (error) {
        const reason = errorMessage(error);
        this.#options.log(
          'info',
          `${folder} cannot be watched, its files are only looked at from time to time: ${reason}`,
        );
      }
    }
  }
}

function lookOf(path: string): string {
  try {
    const { ino, mtimeNs, ctimeNs, size } = statSync(path, { bigint: true });
    return [path, ino, mtimeNs, ctimeNs, size].join(' ');
  } catch {
    return `${path} is not there`;
  }
}
