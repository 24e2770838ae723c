/** What a shop restores its cluster from. */
import { rm } from 'node:fs/promises';
import { join } from 'node:path';
import { setTimeout as delay } from 'node:timers/promises';
import type { ServeCluster } from '../../../harness/serve_cluster.js';
import { FolderDestination } from '../../../src/ts/backup/destination/folder.js';
import { listSeries, listSeriesNames } from '../../../src/ts/backup/series/listing.js';
import type { MarkTimes } from '../../../src/ts/backup/series/names.js';
import { PHXQUEUE, Run } from '../../support/processes.js';
import { FollowerProcess, restoreCluster, restoreWithPeers } from '../backup/follower_process.js';
import { survivingFolder } from './lost_majority.js';
import type { Operator } from './operator.js';
import type { Plan } from './plan.js';

/** `backup create` to a file, `backup follow` to a folder, or `recover --to-backup` after a lost majority. */
export type BackupKind = 'file' | 'continuous' | 'recovered';

/** Restores all nodes with these arguments, starts them, and resolves to the time of the backup. */
export type Restore = (source: readonly string[], flags: readonly string[]) => Promise<number>;

/** The backups of one shop. */
export interface Backups {
  /** Makes sure that the next restore keeps all that has happened. */
  take(operator: Operator): Promise<void>;
  /** Makes sure that the next restore takes back all that happens from now on. */
  beforeMistake(): Promise<void>;
  /** Called just before the nodes are lost. */
  beforeLoss(operator: Operator): Promise<void>;
  /** Restores the cluster, starts it on hold, and resolves to the time to which it has returned. */
  restore(operator: Operator): Promise<number>;
  /** Throws if the backups have stopped by themselves. */
  check(): void;
  close(): Promise<void>;
}

const ORDERS_DURING_BACKUP_MAX = 8;
/** The follower takes a mark this often. A mark stands for this long even if a gap follows it. */
const MARK_MS = 1_000;

/** Prepares the backups of a running cluster. */
export async function startBackups({ backup, with_peers }: Plan, cluster: ServeCluster): Promise<Backups> {
  const restore: Restore = (...args) => (with_peers ? restoreWithPeers : restoreCluster)(cluster, ...args);
  if (backup === 'file') return backupFile(cluster, restore);
  if (backup === 'recovered') return survivingFolder(cluster, restore);
  const destination = join(cluster.folder, 'backups');
  const follower = await FollowerProcess.create({ cluster, destination });
  follower.start();
  return new ContinuousBackup(cluster, restore, follower, new FolderDestination(destination));
}

function backupFile(cluster: ServeCluster, restore: Restore): Backups {
  const file = join(cluster.folder, 'latest.backup');
  return {
    async take({ random, newCustomer }) {
      await rm(file, { force: true });
      let is_running = true;
      const command = new Run(PHXQUEUE, ['backup', 'create', file, '--url', cluster.url]).succeeded().finally(() => {
        is_running = false;
      });
      const orderMeanwhile = async (): Promise<void> => {
        for (let count = 0; count < ORDERS_DURING_BACKUP_MAX && is_running; count += 1) {
          await newCustomer('during-backup').place();
          await delay(80);
        }
      };
      await Promise.all([command, random.chance(0.3) && orderMeanwhile()]);
    },
    async beforeMistake() {},
    async beforeLoss() {},
    restore: () => restore([file], []),
    check() {},
    async close() {},
  };
}

/**
 * The operator restores to a random time that keeps what the stories expect to be kept, and precedes any mistake. A second
 * restore may choose a time of the first cluster or of the restored one, because both use one destination.
 */
class ContinuousBackup implements Backups {
  readonly #cluster: ServeCluster;
  readonly #restore: Restore;
  readonly #follower: FollowerProcess;
  readonly #destination: FolderDestination;
  /** The times of the lost clusters to which a restore may return. */
  #windows: { readonly from_ms: number; readonly through_ms: number }[] = [];
  /** Where such times begin in the running cluster. Undefined after a mistake. */
  #from_ms: number | undefined;
  #ends_with_mistake = false;

  constructor(cluster: ServeCluster, restore: Restore, follower: FollowerProcess, destination: FolderDestination) {
    this.#cluster = cluster;
    this.#restore = restore;
    this.#follower = follower;
    this.#destination = destination;
  }

  /** It does not wait for a mark, so that the next one falls into the middle of other work. */
  async take({ random, note }: Operator): Promise<void> {
    if (random.chance(0.5)) {
      note('the operator retires the backup, and then starts it again');
      await this.#retireAndRestart();
    }
    this.#windows = [];
    this.#from_ms = Date.now();
  }

  async beforeMistake(): Promise<void> {
    await this.#closeWindow();
    this.#ends_with_mistake = true;
  }

  /** A follower that survives the nodes must find the restored cluster by itself. */
  async beforeLoss({ random, note }: Operator): Promise<void> {
    await this.#closeWindow();
    if (random.chance(0.5)) return;
    note('the follower is lost too');
    await this.#follower.kill();
  }

  async restore({ random, note }: Operator): Promise<number> {
    const marks = await this.#marks();
    const { from_ms, through_ms } = random.pick(this.#windows);
    const { began_ms, ended_ms } = random.pick(
      marks.filter((mark) => mark.began_ms > from_ms && mark.ended_ms <= through_ms),
    );
    const at_ms = random.integer(ended_ms, Math.min(ended_ms + MARK_MS, through_ms));
    const takes_newest = random.chance(0.2) && !this.#ends_with_mistake;
    const at = takes_newest ? [] : ['--at', new Date(at_ms).toISOString()];
    const restored_ms = await this.#restore(this.#follower.source, at);
    const place = marks.findIndex((mark) => mark.began_ms === restored_ms) + 1;
    note(`${at.join(' ') || 'without --at'} has restored mark ${place} of ${marks.length}`);
    const newest_ms = marks.at(-1)?.began_ms ?? 0;
    const is_right = takes_newest ? restored_ms >= newest_ms : restored_ms >= began_ms && restored_ms <= at_ms;
    if (!is_right) throw new Error(`the restore has chosen the mark of ${new Date(restored_ms).toISOString()}`);
    this.check();
    if (!this.#follower.running) this.#follower.start();
    this.#from_ms = Date.now();
    this.#ends_with_mistake = false;
    return restored_ms;
  }

  check(): void {
    const [exit] = this.#follower.exits;
    if (exit !== undefined) throw new Error(exit);
  }

  close(): Promise<void> {
    return this.#follower.kill();
  }

  async #retireAndRestart(): Promise<void> {
    await this.#follower.untilMarkAfter(0);
    await this.#follower.kill('SIGTERM');
    await new Run(PHXQUEUE, ['backup', 'retire', '--url', this.#cluster.url]).succeeded();
    this.#follower.start();
  }

  async #closeWindow(): Promise<void> {
    const from_ms = this.#from_ms;
    if (from_ms === undefined) return;
    await this.#follower.untilMarkAfter(from_ms);
    this.#windows.push({ from_ms, through_ms: Date.now() });
    this.#from_ms = undefined;
  }

  async #marks(): Promise<MarkTimes[]> {
    const names = await listSeriesNames(this.#destination);
    const series = await Promise.all(names.map((name) => listSeries(this.#destination, name)));
    return series.flatMap(({ restorable_marks }) => restorable_marks.map(({ times }) => times));
  }
}
