/** This folder holds a master's work for workflows (docs/internals/workflows.md). This file assembles its parts. */
import { formatMessageId } from '../../../../protocol/queues/ids.js';
import type { QueueConnection } from '../../../../store_client/queues/connection/connection.js';
import type { BacklogTools } from '../../../delivery/forwarding/backlog.js';
import { oldestTimes } from '../../../delivery/oldest_times.js';
import type { QueueContext } from '../../../host/context.js';
import type { Handlers } from '../../../host/handlers.js';
import type { Partition } from '../../../queue/partition.js';
import { workflowsOf } from '../state/slot.js';
import { ChildChecker } from './child_checker.js';
import { checkChildren, listChildren, reportChildren } from './child_methods.js';
import { reportSteps } from './current_steps.js';
import { JournalReleaser } from './journal_releaser.js';
import { signalMessage } from './signal_method.js';
import { SignalWaits } from './signal_waits.js';
import { continueAsNew, failStep, recordStep } from './step_methods.js';
import { undo } from './undo_method.js';

/** A new master leaves older acks out of its log, because the previous master has reported them. */
const REPORTED_AGE_MS_MAX = 60_000;

/** The RPC methods of workflows. */
export type WorkflowMethod =
  | 'RecordStep'
  | 'FailStep'
  | 'ContinueAsNew'
  | 'Undo'
  | 'SignalMessage'
  | 'AwaitSignal'
  | 'ReportSteps'
  | 'ListChildren'
  | 'ReportChildren'
  | 'CheckChildren'
  | 'GetOldestTime';

/** Serves these methods, and does the background work of workflows. */
export class WorkflowService {
  readonly handlers: Pick<Handlers, WorkflowMethod>;
  readonly signal_waits: SignalWaits;
  readonly #context: QueueContext;
  readonly #checker: ChildChecker;
  readonly #releaser: JournalReleaser;

  constructor(tools: BacklogTools, connection: QueueConnection) {
    const { context, reader } = tools;
    this.#context = context;
    this.#checker = new ChildChecker(tools, connection);
    this.#releaser = new JournalReleaser(tools, connection);
    this.signal_waits = new SignalWaits(context);
    this.handlers = {
      RecordStep: (target, request) => recordStep(context, reader, target, request),
      FailStep: (target, request) => failStep(context, reader, target, request),
      ContinueAsNew: (target, request) => continueAsNew(context, reader, target, request),
      Undo: (target, request) => undo(context, reader, target, request),
      SignalMessage: (target, request) => signalMessage(context, target, request),
      AwaitSignal: (target, request, caller) => this.signal_waits.wait(target, request, caller),
      ReportSteps: (target, request) => ({ count: reportSteps(context, target, request) }),
      ListChildren: (target, request) => listChildren(context, reader, this.#checker, target, request),
      ReportChildren: async (target, request) => ({ count: await reportChildren(context, target, request) }),
      CheckChildren: (target, request) => checkChildren(context, target, request),
      GetOldestTime: (target) => oldestTimes(context.partition(target)),
    };
  }

  /** Whether a partition has yet to pass the abort of a parent on to its children. If so, it starts that now. */
  hasAborts(partition: Partition): boolean {
    const has_aborts = this.#checker.hasAborts(partition);
    if (has_aborts) this.#checker.sweep(partition);
    return has_aborts;
  }

  /** Starts the work that is due in a partition that this replica leads. */
  sweep(partition: Partition): void {
    this.#checker.sweep(partition);
    this.#releaser.sweep(partition);
    this.#reportUnreadSignals(partition);
  }

  /** The sender of such a signal has got a confirmation, because only the handler knows which wait is its last. */
  #reportUnreadSignals(partition: Partition): void {
    const { queue, index, wall_ms: now_ms } = partition;
    for (const { id, group, signals, wall_ms } of workflowsOf(partition)?.takeUnreadEnds() ?? []) {
      if (now_ms - wall_ms > REPORTED_AGE_MS_MAX) continue;
      const fields = { queue: queue.name, group, id: formatMessageId(queue, { index, id }), signals };
      this.#context.options.logger.warn(fields, 'a message was acknowledged with signals that no wait has read');
    }
  }
}
