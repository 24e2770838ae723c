/** Which of a schedule's due runs is sent, at the limits of its policy for missed runs. */
import test from 'ava';
import { complete } from '../../../../../src/ts/protocol/complete.js';
import { DAY_MS } from '../../../../../src/ts/protocol/queues/time_zone.js';
import { LATE_MS_MAX, ON_TIME_MS, planRun } from '../../../../../src/ts/store/features/schedules/master/plan.js';
import { copyDefinition } from '../../../../../src/ts/store/features/schedules/state/state.js';
import { like } from '../../../../support/like.js';
import { definitionOf } from '../../schedules/fixture.js';

const DUE_MS = 1_800_000_000_000;

/** The plan for a schedule whose next run is `late_ms` late. */
function plan(missed: string, every_ms: number, late_ms: number) {
  const definition = copyDefinition(definitionOf('tick', { missed, every_ms }));
  return planRun({ ...complete('ScheduleEntry', { next_ms: DUE_MS }), definition }, DUE_MS + late_ms);
}

test('missed: none sends a run that is five seconds late, and no later one', (t) => {
  like(t, plan('none', DAY_MS, ON_TIME_MS), { sent_ms: DUE_MS, missed: 0 });
  like(t, plan('none', DAY_MS, ON_TIME_MS + 1), { sent_ms: 0, missed: 1 });
});

test('missed: none sends nothing once a second run is due', (t) => {
  t.deepEqual(plan('none', 1_000, 1_500), { sent_ms: 0, missed: 2, next_ms: DUE_MS + 2_000 });
});

test('missed: all sends a run that is 366 days late, and no later one', (t) => {
  like(t, plan('all', DAY_MS, LATE_MS_MAX), { sent_ms: DUE_MS, missed: 0 });
  t.deepEqual(plan('all', DAY_MS, LATE_MS_MAX + 1), { sent_ms: 0, missed: 1, next_ms: DUE_MS + DAY_MS });
});
