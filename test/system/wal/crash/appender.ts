/**
 * A child process for kill tests. It appends to a log and prints each append's number once it is durable. With a count,
 * it also truncates all but the last `APPENDER_KEPT` entries and finally closes the log; without, it runs until killed.
 *
 * Arguments: engine, folder, first number, count (optional), segment_bytes (optional).
 */
import { writeSync } from 'node:fs';
import { openLog } from '../../../../src/ts/wal/open.js';
import { entry, identity, state } from '../../../wal/fixture.js';
import { APPENDER_GROUPS, APPENDER_KEPT, appenderBody } from './appender_records.js';

const [engine, folder = '', first, count = 'endless', segment_bytes = String(256 * 1024)] = process.argv.slice(2);
const log = await openLog({
  engine: engine === 'native' ? 'native' : 'portable',
  folder,
  identity,
  segment_bytes: Number(segment_bytes),
});
const OUTSTANDING = 64;
/** The number of appends between truncations. It is large enough for one truncation to free several segments. */
const TRUNCATION_INTERVAL = 50;

let number = Number(first);
const end = count === 'endless' ? Number.POSITIVE_INFINITY : number + Number(count);
let outstanding = 0;

async function append(): Promise<void> {
  const current = number;
  const records = [
    entry(current % APPENDER_GROUPS, current, appenderBody(current)),
    state(9, current % 2, String(current)),
  ];
  outstanding++;
  await new Promise<void>((resolve) => {
    log.append(records, (error) => {
      if (error !== null) throw error;
      // Write synchronously, because the process may be killed at any moment.
      writeSync(1, `${current}\n`);
      resolve();
    });
    // Count only accepted appends. A full log throws, and may accept another append before this process exits.
    number++;
  });
  outstanding--;
  if (end < Number.POSITIVE_INFINITY && current % TRUNCATION_INTERVAL === 0) {
    for (let group = 0; group < APPENDER_GROUPS; group++) log.truncate(group, current - APPENDER_KEPT);
  }
  if (number < end) await append();
  else if (outstanding === 0) await log.close();
}

for (let started = 0; started < OUTSTANDING; started++) void append();
