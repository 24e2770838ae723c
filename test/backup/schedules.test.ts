/** Schedules in a backup, and in a recovery whose log has a gap. */
import test from 'ava';
import type { Init, ScheduleCommand } from '../../src/ts/protocol/messages.js';
import { waitingSendsOf } from '../../src/ts/store/features/forwarding/state/waiting_sends.js';
import { schedulesOf } from '../../src/ts/store/features/schedules/state/state.js';
import { AfterGapMachine } from '../../src/ts/store/host/backup/after_gap.js';
import { StoreRenewal } from '../../src/ts/store/host/backup/renewal.js';
import { TwoCutMachine } from '../../src/ts/store/host/backup/two_cuts.js';
import { COMMAND_OFFSET, refusalOf, START_MS, TestQueue } from '../store/named/replicated/leases/fixture.js';
import { definitionOf } from '../store/named/schedules/fixture.js';
import { like } from '../support/like.js';

const raise = (counter: number): number => counter + 2 ** 40;

function declare(queue: TestQueue, name: string): void {
  queue.apply('schedule', { name, definition: definitionOf(name), next_ms: START_MS + 1_000 });
}

/** The command for the run in a schedule's nth second. */
function runOf(name: string, second: number): Init<ScheduleCommand> {
  const due_ms = START_MS + second * 1_000;
  return { name, next_ms: due_ms + 1_000, run: { due_ms, sent_ms: due_ms } };
}

/** Applies the log to a restoring machine, without one instance, and replaces the queue's state by the result. */
function restore(queue: TestQueue, restored: TwoCutMachine | AfterGapMachine, lost_instance = 0): void {
  const { machine, twin, log } = queue.replica;
  for (const [index, bytes] of log.entries()) {
    if (index + 1 !== lost_instance) restored.apply(0, index + 1, [{ bytes, offset: COMMAND_OFFSET }]);
  }
  new StoreRenewal(1, 1, raise).renew(restored.group(0));
  for (const each of [machine, twin]) {
    each?.restore(0, Buffer.concat(restored.snapshot(0)), Buffer.concat(restored.retention(0)));
    each?.restored(0);
  }
}

test('a backup keeps the changes and runs of schedules between its cuts, and repeats none of those runs', (t) => {
  const queue = new TestQueue();
  for (const name of ['kept', 'deleted']) declare(queue, name);
  queue.send(['first'], { schedule: runOf('kept', 1) });
  const first_cut = queue.replica.log.length;
  queue.send(['second'], { schedule: runOf('kept', 2) });
  t.is(
    refusalOf(() => queue.send(['copy'], { schedule: runOf('kept', 2) })),
    'unavailable',
  );
  queue.drain();
  declare(queue, 'new');
  const forwarded = { queue_uid: 1, queue: 'queue1', partition: 1, record: Buffer.from('elsewhere') };
  queue.apply('schedule', { ...runOf('new', 1), run: { ...runOf('new', 1).run, forwarded } });
  queue.apply('schedule', { name: 'new', pause: true });
  queue.apply('schedule', { name: 'deleted', remove: true });
  restore(queue, new TwoCutMachine(1, first_cut));
  like(
    t,
    [...(schedulesOf(queue.partition)?.after('') ?? []), 'end'],
    [{ name: 'kept', next_ms: START_MS + 3_000 }, { name: 'new', next_ms: START_MS + 2_000, paused: true }, 'end'],
  );
  t.deepEqual([queue.drain(), waitingSendsOf(queue.partition).count], [['first', 'second'], 1]);
});

test('a recovery continues a schedule after the last run that survived a gap', (t) => {
  const queue = new TestQueue();
  declare(queue, 'tick');
  for (const second of [1, 2, 3]) queue.send([`run ${second}`], { schedule: runOf('tick', second) });
  declare(queue, 'new');
  const last_before_gap = queue.replica.log.length - 3;
  const restored = new AfterGapMachine(1, last_before_gap, raise);
  restore(queue, restored, last_before_gap + 1);
  t.deepEqual(queue.drain(), ['run 1', 'run 3']);
  t.is(schedulesOf(queue.partition)?.get('tick')?.next_ms, START_MS + 4_000);
  t.truthy(schedulesOf(queue.partition)?.get('new'));
});
