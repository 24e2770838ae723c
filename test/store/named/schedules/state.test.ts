/** The replicated state of schedules. Every command is also applied to a replica that has restored a snapshot. */
import test from 'ava';
import type { Init, QueueSettings, ScheduleCommand } from '../../../../src/ts/protocol/messages.js';
import {
  copyDefinition,
  SCHEDULES_BYTES_MAX,
  Schedules,
  schedulesOf,
  sizeOfSchedule,
} from '../../../../src/ts/store/features/schedules/state/state.js';
import { SEND_STATE_BYTES_MAX } from '../../../../src/ts/store/queue/limits.js';
import { SectionReader, SectionWriter } from '../../../../src/ts/store/shared/sections.js';
import { like } from '../../../support/like.js';
import { Replica, refusalOf, TestQueue } from '../replicated/leases/fixture.js';
import { definitionOf } from './fixture.js';

type Fields = Parameters<typeof definitionOf>[1];

const HOURLY = { cron: '0 * * * *' };

function declare(queue: TestQueue, name: string, fields: Fields = HOURLY, next_ms = 1_000): number {
  return queue.apply('schedule', { name, definition: definitionOf(name, fields), next_ms });
}

function schedulesIn({ partition }: TestQueue): Schedules {
  return schedulesOf(partition) ?? new Schedules();
}

/** A queue with the schedule "a" at version 1. */
function withSchedule(): TestQueue {
  const queue = new TestQueue();
  declare(queue, 'a');
  return queue;
}

function bodyOf(bytes: number): Fields {
  return { ...HOURLY, message: { body: Buffer.alloc(bytes) } };
}

function sizeOf(name: string, fields: Fields = HOURLY): number {
  return sizeOfSchedule(copyDefinition(definitionOf(name, fields)));
}

const REDECLARATIONS: Record<string, [Fields, expected: { version: number; next_ms: number }]> = {
  nothing: [{}, { version: 1, next_ms: 1_000 }],
  'its rule for missed runs': [{ missed: 'all' }, { version: 2, next_ms: 1_000 }],
  'its rule for overlaps': [{ overlap: 'skip' }, { version: 2, next_ms: 1_000 }],
  'its message': [bodyOf(5), { version: 2, next_ms: 1_000 }],
  'its expression': [{ cron: '5 * * * *' }, { version: 2, next_ms: 2_000 }],
  'its time zone': [{ timezone: 'Asia/Kolkata' }, { version: 2, next_ms: 2_000 }],
};

for (const [name, [fields, expected]] of Object.entries(REDECLARATIONS)) {
  const outcome = expected.next_ms === 1_000 ? 'keeps' : 'replaces';
  test(`a declaration that changes ${name} gives version ${expected.version}, and ${outcome} the next run`, (t) => {
    const queue = withSchedule();
    declare(queue, 'a', { ...HOURLY, ...fields }, 2_000);
    like(t, schedulesIn(queue).get('a'), expected);
  });
}

const CHANGES: Record<string, Init<ScheduleCommand>> = {
  'a pause': { pause: true },
  'a reset of the time': { rewind: true, next_ms: 1_000 },
  'a new definition': { definition: definitionOf('a', bodyOf(5)) },
};

for (const [name, change] of Object.entries(CHANGES)) {
  test(`a run that was planned before ${name} is refused`, (t) => {
    const queue = withSchedule();
    const run = { name: 'a', version: schedulesIn(queue).get('a')?.version, run: { due_ms: 1_000, missed: 1 } };
    queue.apply('schedule', { name: 'a', ...change });
    t.is(
      refusalOf(() => queue.apply('schedule', run)),
      'unavailable',
    );
  });
}

test('the totals of sent and missed runs include those of deleted schedules', (t) => {
  const queue = withSchedule();
  queue.apply('schedule', { name: 'a', next_ms: 2_000, run: { missed: 3 } });
  const schedule = { name: 'a', next_ms: 3_000, run: { missed: 1, sent_ms: 2_000 } };
  queue.send(['run'], { schedule });
  queue.apply('schedule', { name: 'a', remove: true });
  like(t, schedulesIn(queue), { count: 0, sent_runs: 1, missed_runs: 4 });
});

test('the size and the listing of the schedules follow each declaration and deletion', (t) => {
  const queue = withSchedule();
  const state = () => [schedulesIn(queue).bytes, ...Array.from(schedulesIn(queue).after(''), ({ name }) => name)];
  t.deepEqual(state(), [sizeOf('a'), 'a']);
  declare(queue, 'b');
  t.deepEqual(state(), [sizeOf('a') + sizeOf('b'), 'a', 'b']);
  declare(queue, 'a', bodyOf(50));
  t.deepEqual(state(), [sizeOf('a', bodyOf(50)) + sizeOf('b'), 'a', 'b']);
  queue.apply('schedule', { name: 'a', remove: true });
  t.deepEqual(state(), [sizeOf('b'), 'b']);
});

test('removing an unknown schedule changes nothing', (t) => {
  const schedules = schedulesIn(withSchedule());
  schedules.remove('unknown');
  like(t, schedules, { count: 1, bytes: sizeOf('a') });
});

test('the schedules of a partition may fill their limit exactly', (t) => {
  const queue = withSchedule();
  queue.replica.twin = null;
  schedulesIn(queue).bytes = SCHEDULES_BYTES_MAX - sizeOf('b', bodyOf(5));
  t.deepEqual(
    [6, 5].map((bytes) => refusalOf(() => declare(queue, 'b', bodyOf(bytes)))),
    ['too_many_schedules', null],
  );
});

test('in a full Paxos group, a schedule can be changed but cannot grow', (t) => {
  const queue = new TestQueue();
  queue.replica.twin = null;
  declare(queue, 'a', bodyOf(5));
  queue.state.state_bytes = SEND_STATE_BYTES_MAX;
  t.deepEqual(
    [6, 5, 4].map((bytes) => refusalOf(() => declare(queue, 'a', bodyOf(bytes)))),
    ['store_full', null, null],
  );
});

test('the encoding of schedules reserves its own space', (t) => {
  for (const schedules of [null, new Schedules()]) {
    const writer = new SectionWriter(0);
    Schedules.encode(schedules, writer);
    t.is(Schedules.decode(new SectionReader(Buffer.concat(writer.parts()), 'snapshot'))?.count, schedules?.count);
  }
});

function sendRuns(queue: TestQueue, ...names: string[]): void {
  queue.apply('send', { messages: names.map((schedule) => ({ record: Buffer.from(schedule), schedule })) });
}

function rememberedOf(queue: TestQueue): string[] {
  return [...schedulesIn(queue).last_messages.keys()];
}

for (const [name, remembered] of [
  ['d', ['c', 'd']],
  ['a', ['a']],
] as const) {
  test(`a message of schedule "${name}" drops the settled last messages of two other deleted schedules`, (t) => {
    const queue = new TestQueue();
    sendRuns(queue, 'a', 'b', 'c');
    queue.drain();
    sendRuns(queue, name);
    t.deepEqual<string[], readonly string[]>(rememberedOf(queue), remembered);
  });
}

type MessageState = 'unsettled' | 'in the history' | 'gone';
type SchedulePlace = 'here' | 'deleted' | 'perhaps in another partition';

const LAST_MESSAGES: readonly [level: number, SchedulePlace, MessageState, is_kept: boolean][] = [
  [5, 'here', 'gone', true],
  [4, 'here', 'gone', false],
  [4, 'here', 'in the history', true],
  [4, 'perhaps in another partition', 'in the history', true],
  [4, 'deleted', 'in the history', false],
  [3, 'here', 'in the history', false],
  [3, 'deleted', 'unsettled', true],
];

for (const [level, place, state, is_kept] of LAST_MESSAGES) {
  const outcome = is_kept ? 'remembered' : 'forgotten';
  test(`at feature level ${level}, a last message that is ${state} is ${outcome} if its schedule is ${place}`, (t) => {
    const settings: Partial<QueueSettings> = {
      history_ms: state === 'gone' ? 0 : 60_000,
      partitions: place === 'perhaps in another partition' ? 2 : 1,
    };
    const queue = new TestQueue(settings, undefined, Object.assign(new Replica(), { level }));
    if (place === 'here') declare(queue, 'a');
    sendRuns(queue, 'a');
    if (state !== 'unsettled') queue.drain();
    queue.tick(100);
    sendRuns(queue, 'other');
    t.is(rememberedOf(queue).includes('a'), is_kept);
  });
}
