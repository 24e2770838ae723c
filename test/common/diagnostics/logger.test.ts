import { once } from 'node:events';
import { PassThrough } from 'node:stream';
import { setTimeout as delay } from 'node:timers/promises';
import test from 'ava';
import { formatLine, type Logger, lineLogger } from '../../../src/ts/common/diagnostics/logger.js';
import { ThrottledLogger } from '../../../src/ts/common/diagnostics/throttled_logger.js';
import { printableLines } from '../../../src/ts/common/text/printable.js';
import { consoleLogger, UNREAD_LOG_BYTES_MAX } from '../../../src/ts/serve/console_logger.js';
import { like } from '../../support/like.js';

function recordingLogger(): { logger: Logger; lines: string[] } {
  const lines: string[] = [];
  return { logger: lineLogger((level, line) => lines.push(`${level}: ${line}`)), lines };
}

test('appends fields in order, and omits only undefined ones', (t) => {
  const fields = { group: 0, cursor: 7n, skipped: undefined, master: null, votes: false };
  t.is(formatLine('status', fields), 'status group=0 cursor=7 master=null votes=false');
});

test('quotes values that are empty or contain white space, so that a line stays one line', (t) => {
  t.is(formatLine('failed', { a: '', b: 'two words', c: 'x\ny' }), 'failed a="" b="two words" c="x\\ny"');
});

test('formats lists with commas, objects as JSON and errors as text', (t) => {
  t.is(formatLine('seen', { replicas: [1, 2] }), 'seen replicas=1,2');
  t.is(formatLine('seen', { runs: [{ first: 1n }] }), 'seen runs=[{"first":"1"}]');
  t.is(formatLine('seen', { error: new Error('broken') }), 'seen error="Error: broken"');
});

test('lineLogger passes on the level and the line, with or without fields', (t) => {
  const { logger, lines } = recordingLogger();
  logger.debug('a');
  logger.info({}, 'b');
  logger.warn({ group: 1 }, 'c');
  logger.error('d');
  t.deepEqual(lines, ['debug: a', 'info: b', 'warn: c group=1', 'error: d']);
});

test('ThrottledLogger logs each key once per second and reports the suppressed count', async (t) => {
  const { logger, lines } = recordingLogger();
  const throttled = new ThrottledLogger(logger);
  for (const key of ['a', 'a', 'b', 'a']) throttled.warn(key, { key }, 'refused');
  await delay(1_100);
  throttled.warn('a', { key: 'a' }, 'refused');
  t.deepEqual(lines, ['warn: refused key=a', 'warn: refused key=b', 'warn: refused suppressed=2 key=a']);
});

const HOSTILE = 'é😀\u001b\u007f\u009b\u202e\u2066\u200f\u061c';
const ESCAPED = 'é😀\\u001b\\u007f\\u009b\\u202e\\u2066\\u200f\\u061c';

test('escapes control characters and direction marks in messages, names and values', (t) => {
  const { logger, lines } = recordingLogger();
  logger.warn(`${HOSTILE}\n`);
  logger.warn({ [HOSTILE]: HOSTILE, nested: { text: HOSTILE } }, HOSTILE);
  t.deepEqual(lines, [`warn: ${ESCAPED}\\n`, `warn: ${ESCAPED} ${ESCAPED}=${ESCAPED} nested={"text":"${ESCAPED}"}`]);
});

test('the log of serve escapes them too, and its JSON keeps the value', (t) => {
  const lines: string[] = [];
  const { write } = process.stdout;
  process.stdout.write = (line: string) => lines.push(line) > 0;
  for (const format of ['text', 'json'] as const) consoleLogger('info', format).warn({ key: HOSTILE }, 'failed');
  process.stdout.write = write;
  t.deepEqual(
    lines.map((line) => line.includes(ESCAPED)),
    [true, true],
  );
  t.is(JSON.parse(lines[1] ?? '').key, HOSTILE);
});

test('the log of serve drops and counts the lines that its reader has no room for', async (t) => {
  const output = new PassThrough();
  const logger = consoleLogger('info', 'json', output);
  output.write(Buffer.alloc(UNREAD_LOG_BYTES_MAX));
  for (const line of ['one', 'two']) logger.info(line);
  const chunks: Buffer[] = [];
  await once(
    output.on('data', (chunk) => chunks.push(chunk)),
    'drain',
  );
  logger.info('three');
  await once(output.end(), 'end');
  const lines = Buffer.concat(chunks).subarray(UNREAD_LOG_BYTES_MAX).toString().trim().split('\n');
  like(
    t,
    lines.map((line) => JSON.parse(line)),
    [{ level: 'error', lines: 2 }, { msg: 'three' }],
  );
});

test('the log of serve does not wait for a terminal', (t) => {
  const modes: boolean[] = [];
  const terminal = { isTTY: true, _handle: { setBlocking: (on: boolean) => modes.push(on) } };
  consoleLogger('info', 'text', Object.assign(new PassThrough(), terminal));
  t.deepEqual(modes, [false]);
});

test('printableLines keeps line ends and tabs, but no single carriage return', (t) => {
  t.is(printableLines(`a\r\n\tb\n\r${HOSTILE}`), `a\r\n\tb\n\\r${ESCAPED}`);
});
