/** Tells how current the continuous backup is, for the status and the metrics. */
import { Gauge, type Registry } from 'prom-client';
import type { RetireBackupRequest } from '../../../../protocol/messages.js';
import { admit } from '../../../host/changes/change_admission.js';
import type { QueueContext } from '../../../host/context.js';
import type { Handlers } from '../../../host/handlers.js';
import { BackgroundTasks } from '../../../host/upkeep/background.js';
import { encodeLastMark, LAST_MARK_GROUP, type LastMark } from '../state/last_mark.js';
import { type MarkTime, ReportedMark } from './reported_mark.js';

/**
 * The replicated mark lags the newest by less than this. A shorter time would double the marks of an idle cluster, for
 * which this write is the only change. A longer one would make a restart raise the warning, which begins at 5 minutes.
 */
export const MARK_RENEWAL_MS = 2 * 60_000;

/** Each replica knows the newest mark that a follower has reported to it. After a restart, it uses the replicated one. */
export class BackupWatch {
  readonly handlers: Pick<Handlers, 'RetireBackup'> = {
    RetireBackup: (_target, request) => this.#retire(request).then(() => ({})),
  };
  readonly #context: QueueContext;
  readonly #tasks: BackgroundTasks;
  /** The reports that have arrived while the replicated state had this number of retirements. */
  #reports: { readonly retirements: number; readonly newest: ReportedMark } | undefined;

  constructor(context: QueueContext) {
    this.#context = context;
    this.#tasks = new BackgroundTasks(context, 'cannot record the last mark of the backup; will retry');
  }

  /** Notes the time of a mark that a follower has stored. */
  note(stored_ms: number): void {
    const context = this.#context;
    this.#reported.note(stored_ms);
    const mark_ms = this.#reported.read()?.at_ms ?? 0;
    // The difference is negative after a reset of the time.
    const is_due = mark_ms > 0 && Math.abs(mark_ms - this.#state.mark_ms) >= MARK_RENEWAL_MS;
    if (is_due && context.leads(LAST_MARK_GROUP) && context.hasFeature(LAST_MARK_GROUP, 'last_mark'))
      this.#tasks.start('', () => this.#propose(mark_ms));
  }

  /** Returns the newest known mark, or null if the store has had no continuous backup, or has retired it. */
  read(): MarkTime | null {
    const { mark_ms } = this.#state;
    const age_ms = Math.max(0, Math.round(this.#context.options.environment.wall_ms() - mark_ms));
    return this.#reported.read() ?? (mark_ms === 0 ? null : { at_ms: mark_ms, age_ms });
  }

  get #state(): LastMark {
    return this.#context.options.machine.features(LAST_MARK_GROUP).last_mark;
  }

  get #reported(): ReportedMark {
    const { retirements } = this.#state;
    if (this.#reports?.retirements !== retirements)
      this.#reports = { retirements, newest: new ReportedMark(this.#context.options.environment) };
    return this.#reports.newest;
  }

  /** A late request is refused. A timely repetition needs no record, because a running follower reports again. */
  async #retire({ change }: RetireBackupRequest): Promise<void> {
    this.#context.checkMaster(LAST_MARK_GROUP);
    admit(this.#context, LAST_MARK_GROUP, { stamp: change, name: 'RetireBackup' });
    await this.#propose(0);
  }

  async #propose(mark_ms: number): Promise<void> {
    await this.#context.propose(LAST_MARK_GROUP, encodeLastMark(mark_ms));
  }
}

/** Registers the age of the mark as a metric. Without a mark it is absent, because 0 would claim a current backup. */
export function observeBackup(registry: Registry, watch: BackupWatch): void {
  new Gauge({
    name: 'phxqueue_backup_reported_mark_age_seconds',
    help: 'Age of the newest mark that a backup follower has reported as stored; absent before the first, and once the backup is retired',
    registers: [registry],
    collect() {
      const mark = watch.read();
      if (mark === null) this.remove();
      else this.set(mark.age_ms / 1_000);
    },
  });
}
