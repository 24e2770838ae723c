/** Tiny limits for the simulators, so that a few messages cross every boundary, and the checks that a master keeps them. */
import type { Init, PartitionCommand } from '../../../src/ts/protocol/messages.js';
import { MASTER_LIMITS, type MasterLimits } from '../../../src/ts/store/host/limits.js';
import type { NamedQueues } from '../../../src/ts/store/host/named_queues.js';
import { Random } from '../../support/random.js';

/** A limit on a size is this many times larger than one on a count. It is about the size of a small record. */
const RECORD_BYTES = 40;
/** A smaller command would make the move of a partition's state take thousands of steps. */
const MOVE_BYTES = 1_500;

/** Earlier seeds of the queue simulators keep the usual limits, because quick tests name them. */
export const FIRST_SMALL_SEED = 41;

/** Gives each limit the value that `count` returns. No limit rises above its usual value. */
export function limitsOf(count: () => number): MasterLimits {
  const limits = { ...MASTER_LIMITS };
  for (const name of Object.keys(limits) as (keyof MasterLimits)[])
    limits[name] = Math.min(limits[name], count() * (name.includes('bytes') ? RECORD_BYTES : 1));
  return { ...limits, move_bytes_max: MOVE_BYTES };
}

/** Draws the limits of a run, from a generator of their own. */
export function drawLimits(seed: number): MasterLimits {
  const random = new Random(~seed);
  const usual = Number.POSITIVE_INFINITY;
  return limitsOf(() => (seed < FIRST_SMALL_SEED ? usual : random.pick([1, 2, 3, 7, usual])));
}

/** Calls `onExcess` whenever a replica exceeds a limit on its commands, its batches or the calls that it holds. */
export function watchBounds(queues: NamedQueues, onExcess: (problem: string) => void): void {
  const { context, handlers, lines, status } = queues;
  const { limits, options } = context;
  const { waits_max } = options.wait_limits;
  const check = (what: string, count = 0, max = 0): void => {
    if (count > max) onExcess(`${count} ${what} exceed the limit of ${max}`);
  };
  const running = new Map<string, number>();
  const track = (what: string, work: unknown, max: number, count = 1): void => {
    const add = (change: number): unknown => running.set(what, (running.get(what) ?? 0) + change);
    add(count);
    check(what, running.get(what), max);
    Promise.resolve(work).then(
      () => add(-count),
      () => add(-count),
    );
  };

  const apply = context.apply.bind(context);
  context.apply = (target, operation, fields, change) => {
    const applying = apply(target, operation, fields, change);
    const command: Init<PartitionCommand> = { [operation]: fields };
    const { carry, move, abort_children, dead_letters, send, tick, schedule } = command;
    const where = `in Paxos group ${context.paxosGroupOf(target)}`;
    check('carried records', carry?.records?.length, limits.carried_records_max);
    check('moved records', move?.records?.length, limits.move_records_max);
    check('aborted children', abort_children?.ids?.length, limits.aborted_children_max);
    check('ended messages', command.end_messages?.ids?.length, limits.ended_messages_max);
    check('dead letters of a search', dead_letters?.positions?.length, limits.searched_dead_max);
    if (send?.source) check('forwarded messages', send.messages?.length, limits.forwarded_messages_max);
    if (send?.returned) check('returned messages', send.messages?.length, limits.returned_messages_max);
    if (tick) track(`ticks ${where}`, applying, limits.ticks_max);
    if ((schedule ?? send?.schedule)?.run?.due_ms) track(`runs ${where}`, applying, limits.schedule_steps_max);
    return applying;
  };

  const after =
    <Call extends unknown[], Reply>(handle: (...call: Call) => Reply, inspect: (reply: Reply, ...call: Call) => void) =>
    (...call: Call): Reply => {
      const reply = handle(...call);
      inspect(reply, ...call);
      return reply;
    };
  const checkWatches = (): void => check('watches and subscriptions', lines.count, waits_max);
  const { ListMessages } = handlers;
  const wrapped: Partial<typeof handlers> = {
    Watch: after(handlers.Watch, checkWatches),
    Subscribe: after(handlers.Subscribe, checkWatches),
    Lease: after(handlers.Lease, checkWatches),
    AwaitMessage: after(handlers.AwaitMessage, () =>
      check('waits for outcomes', status.waits.count, Math.ceil(1.5 * waits_max)),
    ),
    WatchLeases: after(handlers.WatchLeases, (reply, _target, { ids }) => {
      track('watches of leases', reply, waits_max);
      track('watched leases', reply, limits.watched_leases_max, ids.length);
    }),
    async ListMessages(...call) {
      const reply = await ListMessages(...call);
      const [[, { state, reason, contains }], { messages = [] }] = [call, reply];
      const bytes = messages.reduce((sum, { message }) => sum + (message?.length ?? 0), 0);
      if (messages.length > 1) check('bytes of a page', bytes, limits.page_bytes_max);
      if (contains) check('searched messages of a page', reply.scanned, 2 * limits.searched_messages_max);
      else if (state === 'settled') check('finished messages of a page', messages.length, limits.examined_finished_max);
      else if (state === 'dead')
        check(
          'dead letters of a page',
          messages.length,
          reason ? limits.searched_dead_max : limits.scanned_messages_max,
        );
      return reply;
    },
    CheckChildren: after(handlers.CheckChildren, (_reply, _target, { numbers }) =>
      check('checked children', numbers.length, limits.checked_children_max),
    ),
  };
  Object.assign(handlers, wrapped);
}
