/** Parses the queue id ranges of a queue_info. */
import { cutToLength } from '../common/text/error_text.js';
import { type Field, list, rawText } from './fields.js';
import type { ConfigLocation, Reporter } from './report.js';

/** Maximum number of queues in one queue_info, so that a typo such as `0-20000000` cannot exhaust the memory. */
export const QUEUES_PER_INFO_MAX = 100_000;
/** Largest queue id. */
const QUEUE_ID_MAX = 0x7fff_ffff;

const RANGE = /^\s*(\d{1,10})\s*(?:[-–]\s*(\d{1,10})\s*)?$/;

const RANGE_TEXT = rawText();
const RANGE_LIST = list<string>({
  absent: RANGE_TEXT.absent,
  read: (value, at) => {
    const range = RANGE_TEXT.read(typeof value === 'number' ? String(value) : value, at);
    const plain = range.replaceAll(/\s/g, '').replace('–', '-');
    if (plain !== value && RANGE.test(range)) {
      at.report.cppProblem?.(at, `${JSON.stringify(value)} is not a plain range`, `write "${plain}"`);
    }
    return range;
  },
});

/** The `ranges` of a queue_info. An element is a string or, for a single queue, a number. */
export const QUEUE_RANGES: Field<readonly string[]> = {
  absent: RANGE_LIST.absent,
  read: (value, at) => {
    const [first, last, ...more]: readonly unknown[] = Array.isArray(value) ? value : [];
    if (typeof first === 'number' && typeof last === 'number' && more.length === 0 && last > first + 1) {
      const fix = `write ["${first}-${last}"] for the range, or ["${first}", "${last}"] for the two queues`;
      at.report.error(at, `[${first}, ${last}] could mean a range or two queues`, fix);
    }
    return RANGE_LIST.read(value, at);
  },
};

/** Expands `ranges`, each `"a-b"` or `"a"`, to queue ids, lowest range first. Reports and skips an invalid range. */
export function queuesOfRanges(ranges: readonly string[], at: ConfigLocation, report: Reporter): readonly number[] {
  const bounds: [number, number][] = [];
  let count = 0;
  for (const [i, range] of ranges.entries()) {
    const [, first = '', last = first] = RANGE.exec(range) ?? [];
    const low = Number(first);
    const high = Number(last);
    const location = { file: at.file, key: `${at.key}[${i}]` };
    if (first === '' || low > high || high > QUEUE_ID_MAX) {
      const problem = `${JSON.stringify(cutToLength(range, 60))} is not a range of queues`;
      report.error(location, problem, 'write "7" or "0-9", each range as an element of its own');
      continue;
    }
    count += high - low + 1;
    if (count > QUEUES_PER_INFO_MAX) {
      report.error(location, 'too many queues', `have at most ${QUEUES_PER_INFO_MAX} in one queue_info`);
      break;
    }
    bounds.push([low, high]);
  }
  bounds.sort(([a_low, a_high], [b_low, b_high]) => a_low - b_low || a_high - b_high);
  return bounds.flatMap(([low, high]) => Array.from({ length: high - low + 1 }, (_, i) => low + i));
}
