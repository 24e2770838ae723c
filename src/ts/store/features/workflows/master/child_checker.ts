import { ignoreFailure } from '../../../../errors.js';
import {
  type CheckChildrenRequest,
  type CheckChildrenResponse,
  encode,
  type Init,
  type NumberedOutcome,
  type QueueEntry,
} from '../../../../protocol/messages.js';
import { formatMessageId } from '../../../../protocol/queues/ids.js';
import { BATCH_MESSAGES_MAX } from '../../../../protocol/queues/limits.js';
import { ChildState } from '../../../../protocol/queues/workflows.js';
import type { QueueConnection } from '../../../../store_client/queues/connection/connection.js';
import { Absence, type BacklogTools } from '../../../delivery/forwarding/backlog.js';
import { type QueueContext, targetOf } from '../../../host/context.js';
import { BackgroundTasks } from '../../../host/upkeep/background.js';
import type { Partition } from '../../../queue/partition.js';
import { waitingSendsOf } from '../../forwarding/state/waiting_sends.js';
import { workflowsOf } from '../state/slot.js';
import type { ChildTarget, Part, Spawned } from '../state/spawned.js';
import { isAwaited, isRedriven } from '../state/spawns.js';

/** The time between two checks of the children in one queue. */
const CHECK_INTERVAL_MS = 10_000;
/** The most parts of spawns that a listing examines. */
const SCANNED_PARTS_MAX = 50_000;
const CALL_OPTIONS = { timeout_ms: 3_000 };

/** What a master remembers of its checks of one target. */
interface Progress {
  next_ms: number;
  /** The partition's `abort_count` at the start of the last check that left no abort to be repeated. */
  abort_count: number;
  readonly absence: Absence;
}

/**
 * Asks the partitions of unfinished children whether they still have them, and passes on the aborts of their parents. A
 * partition forgets a child only after the parent knows of its end, so an unfinished child that it lacks is lost.
 */
export class ChildChecker {
  readonly #context: QueueContext;
  readonly #connection: QueueConnection;
  readonly #tools: BacklogTools;
  readonly #tasks: BackgroundTasks;
  readonly #progress = new WeakMap<ChildTarget, Progress>();

  constructor(tools: BacklogTools, connection: QueueConnection) {
    this.#context = tools.context;
    this.#connection = connection;
    this.#tools = tools;
    this.#tasks = new BackgroundTasks(tools.context, 'cannot check the children of workflows; will retry');
  }

  /** Starts the checks that are due in a partition that this replica leads. */
  sweep(partition: Partition): void {
    const spawned = workflowsOf(partition)?.spawned;
    if (spawned === undefined) return;
    for (const to of spawned.targets.values()) {
      const { next_ms, abort_count } = this.#progressOf(to);
      if (this.#now() < next_ms && abort_count === spawned.abort_count) continue;
      const key = `${partition.queue.queue_uid}/${partition.index} ${to.queue_uid}`;
      this.#tasks.start(key, () => this.#checkQueue(partition, spawned, to));
    }
  }

  /** Whether a parent has been aborted since the last complete check of some partition with unfinished children. */
  hasAborts(partition: Partition): boolean {
    const spawned = workflowsOf(partition)?.spawned;
    return [...(spawned?.targets.values() ?? [])].some(
      (to) => this.#progressOf(to).abort_count !== spawned?.abort_count,
    );
  }

  /** Lists the first unfinished children of some of a parent's parts. A child has an id if its partition can tell it now. */
  async listUnfinished(
    partition: Partition,
    spawned: Spawned,
    parent: number,
    isListed: (part: Part) => boolean,
    limit: number,
    only_dead: boolean,
  ): Promise<Init<NumberedOutcome>[]> {
    const targets = [...spawned.targets.values()];
    const found: { to: ChildTarget; number: number; index: number; id?: string }[] = [];
    let scanned = 0;
    for (const part of parent === 0 ? [] : spawned.parts.range(parent)) {
      scanned += 1;
      if (found.length >= limit || scanned > SCANNED_PARTS_MAX) break;
      for (const to of isListed(part) ? targets : []) {
        for (const number of (only_dead ? to.dead : to.unfinished).from(part.first_number)) {
          if (number > part.key) break;
          if (part.is_replaced === 0 && to.counted.has(number)) continue;
          found.push({ to, number, index: part.first_index + number - part.first_number });
        }
      }
    }
    const page = found.sort((one, other) => one.index - other.index).slice(0, limit);
    const addIds = async (to: ChildTarget): Promise<void> => {
      const children = page.filter((each) => each.to === to);
      const queue = await this.#tools.knownQueue(to.queue, to.queue_uid);
      const { ids } = await this.#ask(partition, queue, to, { numbers: children.map(({ number }) => number) });
      for (const [at, child] of children.entries()) {
        if (ids[at]) child.id = formatMessageId(queue, { index: to.partition, id: ids[at] });
      }
    };
    await Promise.all(Array.from(new Set(page.map(({ to }) => to)), (to) => addIds(to).catch(ignoreFailure)));
    return page.map(({ to, number, index, id }) => ({
      number: index,
      state: to.dead.has(number) ? ChildState.dead : undefined,
      child: { queue: to.queue, id },
    }));
  }

  /** Checks the partitions of one queue, one after another. A store that fails does not delay the others. */
  async #checkQueue(partition: Partition, spawned: Spawned, { queue: name, queue_uid }: ChildTarget): Promise<void> {
    const queue = await this.#tools.findUnlessDeleted(name, queue_uid);
    const failures = new Map<number | undefined, unknown>();
    for (const to of [...spawned.targets.values()].filter((each) => each.queue_uid === queue_uid)) {
      const store_id = queue?.partitions[to.partition]?.store_id;
      if (failures.has(store_id)) continue;
      await this.#check(partition, spawned, queue, to).catch((error: unknown) => failures.set(store_id, error));
    }
    for (const error of failures.values()) throw error;
  }

  /** `queue` is undefined if the catalog does not have it. */
  async #check(partition: Partition, spawned: Spawned, queue: QueueEntry | undefined, to: ChildTarget): Promise<void> {
    const context = this.#context;
    const progress = this.#progressOf(to);
    const from = targetOf(partition);
    let { abort_count } = spawned;
    const is_certain = progress.absence.isCertain(queue, this.#now());
    const is_due = this.#now() >= progress.next_ms;
    const last = spawned.parts.refs.last_position;
    for (let next = to.unfinished.first; is_certain && next <= last; next = to.unfinished.firstFrom(next)) {
      if (context.find(from) !== partition || !context.leads(context.paxosGroupOf(from))) return;
      const waiting = queue && waitingSendsOf(partition).to(to)?.refs;
      const numbers: number[] = [];
      const abort: number[] = [];
      const replaced: number[] = [];
      const stopped: number[] = [];
      const awaited: number[] = [];
      let owner = spawned.ownerOf(next);
      for (const number of to.unfinished.from(next)) {
        if (numbers.length === context.limits.checked_children_max) break;
        next = number + 1;
        if (number > owner.part.key) owner = spawned.ownerOf(number);
        const is_replaced = owner.part.is_replaced === 1;
        const is_aborted = (is_replaced || owner.parent?.is_aborted === 1) && owner.part.is_clean_up === 0;
        // An abort concerns only replaced children, and those of aborted parents.
        if (!is_due && !is_aborted) continue;
        if (waiting?.has(number)) {
          // The child is on its way, so the next sweep must try to abort it again.
          if (is_aborted) abort_count = -1;
          continue;
        }
        numbers.push(number);
        if (is_aborted) abort.push(number);
        if (!is_aborted || !is_replaced) continue;
        replaced.push(number);
        const [undos, journal] = [workflowsOf(partition)?.undos, { number: owner.parent?.journal ?? 0 }];
        const is_awaited = undos?.of(journal)?.defers_abort === true;
        if (is_awaited) awaited.push(number);
        if (is_awaited || undos?.isUndoing(journal)) stopped.push(number);
      }
      if (numbers.length === 0) continue;
      const stateOf = (number: number): number => shownStateOf(partition, to, number);
      const shown = numbers.map(stateOf);
      const reply = queue && (await this.#ask(partition, queue, to, { numbers, abort, replaced, stopped, awaited }));
      const { ids = [], dead = [], reported = [] } = reply ?? {};
      const missing = numbers.filter((number, at) => !ids[at] && to.unfinished.has(number));
      // A restore may have removed an outcome, which the child's partition does not report again.
      await this.#countAsLost(partition, to, [
        ...missing,
        ...reported.filter((each) => spawned.lacksOutcome(to, each)),
      ]);
      // A report that has arrived during the request may be newer than the reply.
      const unchanged = numbers.filter((number, at) => stateOf(number) === shown[at]);
      await this.#correctDead(partition, to, unchanged, new Set(dead));
    }
    Object.assign(progress, { abort_count, next_ms: is_due ? this.#now() + CHECK_INTERVAL_MS : progress.next_ms });
  }

  #ask(
    partition: Partition,
    queue: QueueEntry,
    to: ChildTarget,
    children: Partial<Pick<CheckChildrenRequest, 'numbers' | 'abort' | 'replaced' | 'stopped' | 'awaited'>>,
  ): Promise<CheckChildrenResponse> {
    const request = { queue_uid: partition.queue.queue_uid, partition: partition.index, ...children };
    return this.#connection.callPartition('CheckChildren', { queue, index: to.partition }, request, CALL_OPTIONS);
  }

  /** Corrects which children count as dead or as redriven, for example after a late copy of a report. */
  async #correctDead(
    source_partition: Partition,
    to: ChildTarget,
    numbers: number[],
    dead: ReadonlySet<number>,
  ): Promise<void> {
    const workflows = workflowsOf(source_partition);
    if (!workflows) return;
    const { queue_uid, partition } = to;
    const isWrong = (number: number): boolean =>
      to.dead.has(number) !== (dead.has(number) && isAwaited(workflows, to, number)) ||
      (dead.has(number) && isRedriven(workflows, to, number));
    const wrong = numbers
      .filter((number) => to.unfinished.has(number) && isWrong(number))
      .map((number) => ({ number, state: dead.has(number) ? ChildState.dead : ChildState.redriven }));
    for (let at = 0; at < wrong.length; at += BATCH_MESSAGES_MAX) {
      const children = wrong.slice(at, at + BATCH_MESSAGES_MAX);
      await this.#context.apply(targetOf(source_partition), 'children_ended', { queue_uid, partition, children });
    }
  }

  async #countAsLost(
    source_partition: Partition,
    { queue, queue_uid, partition }: ChildTarget,
    numbers: number[],
  ): Promise<void> {
    const record = encode('ChildOutcome', { queue, outcome: 'lost' });
    for (let at = 0; at < numbers.length; at += BATCH_MESSAGES_MAX) {
      const batch = numbers.slice(at, at + BATCH_MESSAGES_MAX);
      // The sends for a deleted queue would wait for ever.
      const waiting = batch.filter((number) =>
        waitingSendsOf(source_partition).to({ queue_uid, partition })?.refs.has(number),
      );
      if (waiting.length > 0)
        await this.#context.apply(targetOf(source_partition), 'drop_sends', { queue, numbers: waiting });
      const children = batch.map((number) => ({ number, failed: true, record }));
      const count = await this.#context.apply(targetOf(source_partition), 'children_ended', {
        queue_uid,
        partition,
        children,
      });
      const fields = { queue: source_partition.queue.name, target: queue, children: count };
      if (count > 0) this.#context.options.logger.warn(fields, 'children of workflows are lost');
    }
  }

  #progressOf(to: ChildTarget): Progress {
    const first = { next_ms: this.#now() + CHECK_INTERVAL_MS, abort_count: 0, absence: new Absence() };
    const progress = this.#progress.get(to) ?? first;
    this.#progress.set(to, progress);
    return progress;
  }

  #now(): number {
    return this.#context.options.environment.monotonic_ms();
  }
}

/** What a parent knows of a child's dead letter: the `ChildState` `dead` or `redriven`, or else -1. */
function shownStateOf(partition: Partition, to: ChildTarget, number: number): number {
  if (to.dead.has(number)) return ChildState.dead;
  const workflows = workflowsOf(partition);
  return workflows && to.unfinished.has(number) && isRedriven(workflows, to, number) ? ChildState.redriven : -1;
}
