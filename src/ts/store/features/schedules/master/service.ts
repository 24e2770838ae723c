import type {
  ListSchedulesRequest,
  QueueTarget,
  ScheduleCommand,
  ScheduleDefinition,
  ScheduleRequest,
  ScheduleResponse,
} from '../../../../protocol/messages.js';
import { checkInteger, QueueError } from '../../../../protocol/queues/errors.js';
import { BATCH_MESSAGES_MAX } from '../../../../protocol/queues/limits.js';
import { checkMessage } from '../../../../protocol/queues/message.js';
import { checkDefinition, firstRun } from '../../../../protocol/queues/schedules.js';
import { checkName } from '../../../../protocol/queues/settings.js';
import { timetableOf } from '../../../../protocol/queues/timetable.js';
import { checkClearTimes } from '../../../../protocol/queues/unclear_times.js';
import type { QueueConnection } from '../../../../store_client/queues/connection/connection.js';
import {
  type Admission,
  admitInPartition,
  recordingRefusal,
  recordsEveryAnswer,
  storeRecord,
} from '../../../host/changes/change_admission.js';
import { countOf } from '../../../host/changes/records.js';
import type { QueueContext } from '../../../host/context.js';
import type { Handlers } from '../../../host/handlers.js';
import type { Partition } from '../../../queue/partition.js';
import type { ShareBalancer } from '../../shares/master/balancer.js';
import { checkScheduleCommand, isSameDefinition, requireSchedule } from '../state/apply.js';
import { type Schedule, schedulesOf, sizeOfSchedule } from '../state/state.js';
import { NO_CHANGE, RunSender } from './run_sender.js';
import { ScheduleRunner } from './runner.js';

/** The RPC methods of schedules. */
export type ScheduleMethod =
  | 'PutSchedule'
  | 'GetSchedule'
  | 'ListSchedules'
  | 'PauseSchedule'
  | 'RunSchedule'
  | 'DeleteSchedule'
  | 'CheckRun';

/** Serves the RPC methods of schedules, and runs those of the Paxos groups that this replica leads. */
export class ScheduleService {
  readonly handlers: Pick<Handlers, ScheduleMethod> = {
    PutSchedule: (target, request) => this.#put(target, request),
    GetSchedule: async (target, { name }) => {
      const partition = this.#context.partition(target);
      return { schedule: await this.#sender.withOutcome(partition, requireSchedule(partition, name)) };
    },
    ListSchedules: async (target, request) => {
      const partition = this.#context.partition(target);
      const { schedules, has_more } = listSchedules(partition, request, this.#context.limits.schedule_page_bytes_max);
      return {
        schedules: await Promise.all(schedules.map((each) => this.#sender.withOutcome(partition, each))),
        has_more,
      };
    },
    PauseSchedule: (target, request) => this.#pause(target, request),
    RunSchedule: (target, request) => this.#run(target, request),
    DeleteSchedule: (target, request) => this.#delete(target, request),
    CheckRun: (target, { name, message }) => {
      if (message !== undefined) checkMessage(message);
      return this.#sender.checkRun(this.#context.partition(target), name, message);
    },
  };
  readonly #context: QueueContext;
  readonly #sender: RunSender;
  /** By Paxos group. */
  readonly #runners: readonly ScheduleRunner[];

  constructor(context: QueueContext, connection: QueueConnection, shares: ShareBalancer) {
    const sender = new RunSender(context, connection, shares);
    this.#context = context;
    this.#sender = sender;
    this.#runners = Array.from(
      { length: context.options.log.groups },
      (_, id) => new ScheduleRunner(context, sender, id),
    );
  }

  /** Whether a run is due or being sent. */
  get is_busy(): boolean {
    return this.#runners.some(({ is_busy }) => is_busy);
  }

  /** Call it for a partition that this replica leads, after each change and in each sweep. */
  check(partition: Partition): void {
    if (schedulesOf(partition) !== null) this.#runners[this.#context.paxosGroupOf(partition)]?.check(partition);
  }

  stop(): void {
    for (const runner of this.#runners) runner.stop();
  }

  async #put(target: QueueTarget, request: ScheduleRequest): Promise<ScheduleResponse> {
    const { name, definition: declared, has_default_missed } = request;
    checkDefinition(declared);
    const { partition, earlier, record } = this.#admit(target, request, 'put');
    if (earlier !== undefined) return this.#reply(target, name, { created: countOf(earlier) === 1 });
    const stored = schedulesOf(partition)?.get(name);
    const takes_default =
      has_default_missed && this.#context.hasFeature(this.#context.paxosGroupOf(target), 'all_missed_runs');
    const definition = takes_default ? { ...declared, missed: defaultMissed(declared, stored) } : declared;
    // Every process may declare its schedules at its start. Only a repetition can have an earlier copy to cancel.
    if (stored && isSameDefinition(stored.definition, definition) && !request.change?.age_ms) {
      const is_recorded = record !== undefined && recordsEveryAnswer(this.#context, target);
      return this.#reply(target, name, {
        created: is_recorded && (await storeRecord(this.#context, target, record)) === 1,
      });
    }
    checkClearTimes(definition.times, stored?.definition.times);
    const next_ms = firstRun(definition.times, this.#wallMs(target));
    const growth = sizeOfSchedule(definition) - (stored ? sizeOfSchedule(stored.definition) : 0);
    if (growth > 0) this.#context.memory.checkRoom(partition, growth);
    const count = await this.#apply(target, { name, definition, next_ms, change: record });
    return this.#reply(target, name, { created: count === 1 });
  }

  async #pause(target: QueueTarget, request: ScheduleRequest): Promise<ScheduleResponse> {
    const { name, paused } = request;
    await this.#once(target, request, 'pause', (partition, change) => {
      const { version, definition, next_ms, is_paused_by_restore } = requireSchedule(partition, name);
      // An operator's pause skips its runs. The pause of a restore is part of an outage, whose runs follow `missed`.
      const resumption = (): Partial<ScheduleCommand> => ({
        version,
        next_ms: is_paused_by_restore ? next_ms : timetableOf(definition.times, next_ms).next(this.#wallMs(target)),
      });
      return this.#apply(target, { name, change, ...(paused ? { pause: true } : resumption()) });
    });
    return this.#reply(target, name);
  }

  async #run(target: QueueTarget, request: ScheduleRequest): Promise<ScheduleResponse> {
    const { name } = request;
    const id = await this.#once(target, request, 'run', (partition, change) =>
      this.#sender.runNow(partition, requireSchedule(partition, name), change),
    );
    return this.#reply(target, name, { id });
  }

  async #delete(target: QueueTarget, request: ScheduleRequest): Promise<Partial<ScheduleResponse>> {
    const { name } = request;
    await this.#once(target, request, 'delete', (_, change) => this.#apply(target, { name, remove: true, change }));
    return {};
  }

  /** Resolves to the count of `run`, or gives the answer of an earlier attempt instead. */
  async #once(
    target: QueueTarget,
    request: ScheduleRequest,
    operation: string,
    run: (partition: Partition, record: Admission['record']) => Promise<number>,
  ): Promise<number> {
    const { partition, earlier, record } = this.#admit(target, request, operation);
    if (earlier !== undefined) return countOf(earlier);
    return recordingRefusal(this.#context, target, { stamp: request.change, record }, () => run(partition, record));
  }

  #admit(
    target: QueueTarget,
    { name, change }: ScheduleRequest,
    operation: string,
  ): Admission & { partition: Partition } {
    checkName('schedule', name);
    const partition = this.#context.partition(target);
    if (partition.queue.pub_id !== 0) throw new QueueError('defined_in_files', 'only named queues have schedules');
    const step = { stamp: change, name: `${operation} schedule ${partition.queue.name} ${name}` };
    return { partition, ...admitInPartition(this.#context, partition, step) };
  }

  #apply(target: QueueTarget, fields: Partial<ScheduleCommand> & { readonly name: string }): Promise<number> {
    const context = this.#context;
    const command = { ...NO_CHANGE, ...fields };
    const paxos_group = context.paxosGroupOf(target);
    const level = context.options.log.featureLevel(paxos_group);
    // The replicas check again. This check keeps refused commands out of the log.
    checkScheduleCommand(context.state(paxos_group), context.partition(target), command, level);
    return context.apply(target, 'schedule', command);
  }

  #reply(target: QueueTarget, name: string, { created = false, id = 0 } = {}): ScheduleResponse {
    const partition = this.#context.find(target);
    return { schedule: partition && schedulesOf(partition)?.get(name), created, id };
  }

  #wallMs(target: QueueTarget): number {
    return this.#context.now(this.#context.paxosGroupOf(target)).wall_ms;
  }
}

/** A stored `latest` may have been the default of its time, which a declaration must not change by itself. */
function defaultMissed({ overlap }: ScheduleDefinition, stored: Schedule | undefined): string {
  const keeps_latest = stored?.definition.missed === 'latest' && stored.definition.overlap === 'queue';
  return overlap === 'skip' || keeps_latest ? 'latest' : 'all';
}

function listSchedules(
  partition: Partition,
  { after, limit }: ListSchedulesRequest,
  bytes_max: number,
): { schedules: Schedule[]; has_more: boolean } {
  checkInteger('limit', limit, 1, BATCH_MESSAGES_MAX);
  const schedules: Schedule[] = [];
  let bytes = 0;
  for (const schedule of schedulesOf(partition)?.after(after) ?? []) {
    if (schedules.length === limit || bytes >= bytes_max) return { schedules, has_more: true };
    schedules.push(schedule);
    bytes += schedule.definition.message.length;
  }
  return { schedules, has_more: false };
}
