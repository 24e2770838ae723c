import { ThrottledLogger } from '../../../../common/diagnostics/throttled_logger.js';
import { PhxError } from '../../../../errors.js';
import { type QueueContext, targetOf } from '../../../host/context.js';
import { isRoutine } from '../../../host/upkeep/background.js';
import type { Partition } from '../../../queue/partition.js';
import type { Schedule } from '../state/state.js';
import { schedulesOf } from '../state/state.js';
import { planRun } from './plan.js';
import { isFull, type RunSender } from './run_sender.js';

/** The timer covers only the runs within this time. The sweep, which comes every second, finds the later ones. */
const TIMER_MS_MAX = 2_000;
/** Planning yields to other work after this long. */
const TURN_MS_MAX = 10;
/** A step that has failed is planned again after this long. */
const RETRY_MS = 500;
/** A run that finds no space waits for a quarter of its lateness, up to this time, so that a full queue costs little. */
const FULL_RETRY_MS_MAX = 30_000;

/** Starts the due runs of one Paxos group while this replica is its master. It has one timer, for the earliest run. */
export class ScheduleRunner {
  readonly #context: QueueContext;
  readonly #sender: RunSender;
  readonly #paxos_group: number;
  readonly #failures: ThrottledLogger;
  /** The partitions that have a run within `TIMER_MS_MAX`, in the order in which they get their turns. */
  readonly #soon = new Set<Partition>();
  /** `at_ms` is on the local monotonic clock. */
  #timer: { readonly at_ms: number; readonly cancel: () => void } | null = null;
  #steps = 0;

  constructor(context: QueueContext, sender: RunSender, paxos_group: number) {
    this.#context = context;
    this.#sender = sender;
    this.#paxos_group = paxos_group;
    this.#failures = new ThrottledLogger(context.options.logger);
  }

  /** Whether a run is due or being sent. */
  get is_busy(): boolean {
    const now_ms = this.#wallMs();
    return (
      this.#steps > 0 ||
      [...this.#soon].some((partition) => (schedulesOf(partition)?.wake_ms ?? Number.POSITIVE_INFINITY) <= now_ms)
    );
  }

  /** Makes sure that the timer is set for the next run of a partition, if that is near. */
  check(partition: Partition): void {
    const schedules = schedulesOf(partition);
    if (schedules === null || this.#context.hasRestoreHold(this.#paxos_group)) return;
    const wait_ms = schedules.wake_ms - this.#wallMs();
    if (wait_ms > TIMER_MS_MAX) return;
    this.#soon.add(partition);
    this.#arm(wait_ms);
  }

  stop(): void {
    this.#timer?.cancel();
  }

  #arm(wait_ms: number): void {
    const { environment, onFatal } = this.#context.options;
    const at_ms = environment.monotonic_ms() + Math.max(0, wait_ms);
    if (this.#context.is_stopped || (this.#timer !== null && this.#timer.at_ms <= at_ms)) return;
    this.#timer?.cancel();
    const cancel = environment.after(Math.max(0, wait_ms), () => {
      this.#timer = null;
      try {
        this.#startDue();
      } catch (error) {
        onFatal(error);
      }
    });
    this.#timer = { at_ms, cancel };
  }

  /** Takes one due schedule from each partition in turn, so that a queue with many does not hold up the others. */
  #startDue(): void {
    const { environment, onFatal } = this.#context.options;
    if (!this.#context.leads(this.#paxos_group)) this.#soon.clear();
    const [now_ms, until_ms] = [this.#wallMs(), environment.monotonic_ms() + TURN_MS_MAX];
    // The loop also visits the partitions that it adds again.
    for (const partition of this.#soon) {
      const schedule = schedulesOf(partition)?.first;
      const wake_ms = schedulesOf(partition)?.wake_ms ?? Number.POSITIVE_INFINITY;
      const is_replaced = this.#context.find(targetOf(partition)) !== partition;
      if (schedule === undefined || wake_ms > now_ms + TIMER_MS_MAX || is_replaced) this.#soon.delete(partition);
      else if (wake_ms > now_ms) this.#arm(wake_ms - this.#wallMs());
      else if (this.#steps >= this.#context.limits.schedule_steps_max) break;
      else if (environment.monotonic_ms() > until_ms) {
        this.#arm(0);
        break;
      } else {
        this.#soon.delete(partition);
        this.#soon.add(partition);
        this.#step(partition, schedule, now_ms).catch(onFatal);
      }
    }
  }

  async #step(partition: Partition, schedule: Schedule, now_ms: number): Promise<void> {
    schedulesOf(partition)?.postpone(schedule, Number.POSITIVE_INFINITY);
    this.#steps += 1;
    let retry_ms = RETRY_MS;
    try {
      await this.#sender.step(partition, schedule, planRun(schedule, now_ms));
    } catch (error) {
      if (!(error instanceof PhxError)) throw error;
      if (isFull(error)) retry_ms = Math.max(RETRY_MS, Math.min((now_ms - schedule.next_ms) / 4, FULL_RETRY_MS_MAX));
      if (this.#context.is_stopped || isRoutine(error) || schedulesOf(partition)?.get(schedule.name) !== schedule)
        return;
      const fields = { queue: partition.queue.name, schedule: schedule.name, error: error.message };
      this.#failures.warn('', fields, 'cannot send a run of a schedule; will retry');
    } finally {
      this.#steps -= 1;
      // This has no effect if the step was applied, because the schedule is then another object.
      schedulesOf(partition)?.postpone(schedule, this.#wallMs() + retry_ms);
      this.check(partition);
      if (this.#steps === this.#context.limits.schedule_steps_max - 1) this.#arm(0);
    }
  }

  #wallMs(): number {
    return this.#context.now(this.#paxos_group).wall_ms;
  }
}
