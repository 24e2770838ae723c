/** Compares the times of schedules with a scan of every minute, which shares no code with them. */

import test from 'ava';
import { compare, ZONES } from '../timetable_setup.js';

for (const [timezone, days] of Object.entries(ZONES)) {
  test.serial(`a year of runs in ${timezone} agrees with a scan of every minute`, (t) => {
    const year = new Date(days[0]).getUTCFullYear();
    t.is(compare(t, timezone, Date.UTC(year, 0), Date.UTC(year + 1, 0)), 2);
  });
}
