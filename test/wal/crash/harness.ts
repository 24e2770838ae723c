import { join } from 'node:path';
import { type LogEngine, type LogRecord, RecordKind } from '../../../src/ts/wal/engine.js';
import type { LogFiles } from '../../../src/ts/wal/files.js';
import { openPortable } from '../../../src/ts/wal/portable.js';
import { Random } from '../../support/random.js';
import { VirtualClock } from '../../support/virtual_clock.js';
import { identity } from '../fixture.js';
import type { DiskState, SimDisk } from '../sim_disk.js';
import { checkFound, History, type HistoryState, readAll } from './history.js';
import { type SimCall, SimFiles, type SimFilesOptions } from './sim_files.js';

const FOLDER = join('/', 'log');

/** A moment at which the power may fail. */
export interface CrashPoint {
  /** Index of the file operation in its workload. */
  readonly number: number;
  readonly call: SimCall;
  readonly disk: DiskState;
  readonly history: HistoryState;
}

/** Options of `Harness`. */
export interface HarnessOptions {
  readonly segment_bytes: number;
  readonly seed: number;
  /** Called at each operation that changes the possible or permitted outcomes of a crash. */
  readonly onCrashPoint?: (point: CrashPoint) => void;
  /** Decides whether a file operation fails. */
  readonly failureOf?: SimFilesOptions['failureOf'];
  /** Wraps the files in a layer with a deliberate bug (broken_files.ts). */
  readonly wrap?: (files: LogFiles) => LogFiles;
}

/** A record to append. Its body is generated from the append's number and the key, with a length of `bytes`. */
export interface RecordSpec {
  readonly kind: RecordKind;
  readonly group: number;
  readonly instance: number;
  readonly bytes: number;
}

/** Specifies an entry. */
export function entrySpec(group: number, instance: number, bytes: number): RecordSpec {
  return { kind: RecordKind.entry, group, instance, bytes };
}

/** Specifies a state record. */
export function stateSpec(group: number, instance: number, bytes = 24): RecordSpec {
  return { kind: RecordKind.state, group, instance, bytes };
}

/** Drives a log on a simulated disk, records its history, and reports each file operation as a crash point. */
export class Harness {
  /** Number of modifying file operations. */
  calls = 0;
  /** The distinct operations, as kind and file suffix. */
  readonly called = new Set<string>();
  readonly history: History;
  readonly disk: SimDisk;
  private readonly options: HarnessOptions;
  private readonly random: Random;
  private files: SimFiles;
  private timers = new VirtualClock();
  private opened: LogEngine | null = null;
  private kills = 0;
  private seen = '';

  constructor(disk: SimDisk, options: HarnessOptions, history = new History()) {
    this.disk = disk;
    this.options = options;
    this.history = history;
    this.random = new Random(options.seed);
    this.files = this.newFiles();
  }

  get log(): LogEngine {
    if (this.opened === null) throw new Error('the log is not open');
    return this.opened;
  }

  get isOpen(): boolean {
    return this.opened !== null;
  }

  get open_files(): number {
    return this.files.open_files + this.files.locks;
  }

  /** Opens the log as a new process, and checks its content against the history. */
  async open(): Promise<void> {
    this.files = this.newFiles();
    this.timers = new VirtualClock();
    const { segment_bytes, wrap } = this.options;
    const files = wrap?.(this.files) ?? this.files;
    const environment = { files, clock_ms: () => 0, later: this.timers.after.bind(this.timers) };
    this.opened = await openPortable({ folder: FOLDER, identity, segment_bytes }, environment);
    const state = this.history.state();
    this.history.reopened(checkFound(state, await readAll(this.opened, state)));
  }

  /** Appends, and resolves when the append is acknowledged. */
  append(...specs: RecordSpec[]): Promise<void> {
    const number = this.history.next;
    const records = specs.map((each) => recordOf(number, each));
    const kills = this.kills;
    return new Promise((resolve, reject) => {
      this.log.append(records, (error) => {
        // A killed process acknowledges nothing.
        if (this.kills > kills) return;
        if (error !== null) return reject(error);
        this.history.noteDurable(number);
        resolve();
      });
      this.history.append(records);
    });
  }

  truncate(group: number, before: number): void {
    this.history.truncate(group, before);
    this.log.truncate(group, before);
  }

  /** Checks the open log's content against the history. */
  async checkNow(): Promise<void> {
    const state = this.history.state();
    checkFound(state, await readAll(this.log, state));
  }

  /**
   * Fires the log's timers, which update its marks file (its record of the durable position) and retry on a full disk.
   */
  passTime(): void {
    this.timers.fireAll();
  }

  async close(): Promise<void> {
    const log = this.log;
    this.opened = null;
    await log.close();
  }

  /** Kills the process. Written data stays in the page cache. */
  kill(): void {
    this.files.kill();
    this.kills++;
    this.opened = null;
  }

  /** Adds a final crash point, which covers the appends acknowledged after the last file operation. */
  end(): void {
    this.onCall({ kind: 'list', name: 'the end' });
  }

  private newFiles(): SimFiles {
    const { failureOf = () => null } = this.options;
    return new SimFiles(this.disk, { random: this.random, onCall: (call) => this.onCall(call), failureOf });
  }

  private onCall(call: SimCall): void {
    this.calls++;
    this.called.add(`${call.kind} ${call.name.replace(/^\d+/, '')}`);
    if (this.options.onCrashPoint === undefined) return;
    const history = this.history.state();
    const seen = `${this.disk.version}/${history.durable}/${history.truncations.length}`;
    if (seen === this.seen) return;
    this.seen = seen;
    this.options.onCrashPoint({ number: this.calls, call, disk: this.disk.state(), history });
  }
}

function recordOf(append: number, { kind, group, instance, bytes }: RecordSpec): LogRecord {
  const text = `${append}:${kind}/${group}/${instance};`;
  return { kind, group, instance, body: [Buffer.alloc(Math.max(bytes, text.length), text)] };
}
