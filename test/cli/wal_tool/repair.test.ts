// `wal_tool repair` must treat a torn tail (a last write that a crash left unfinished) exactly as the log engine does
// on opening, and change nothing else. The tests tear the last append at several offsets, open one copy of the log,
// repair another, and compare the two.
import { readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import test, { type ExecutionContext } from 'ava';
import { entry, filesOf, folderInMemory, open, putFiles, state } from '../../wal/fixture.js';
import { closedLog, flipBit, killedLog, runReadOnlyCommands, SEGMENT_HEADER_BYTES, walTool } from './fixture.js';

const FIRST_SEGMENT = '0000000001.seg';
const APPENDS = [[entry(1, 1, 'kept')], [entry(1, 2, 'torn'), state(1, 0, 'torn, too')]];
const TORN_AT = SEGMENT_HEADER_BYTES + 48;
const APPEND_END = TORN_AT + 48 + 56;

/**
 * Creates a log whose last append stops at offset `cut`. The bytes after it simulate the stale data of a reused file.
 */
async function tornLog(t: ExecutionContext, cut: number): Promise<string> {
  const folder = await killedLog(t, APPENDS);
  const path = join(folder, FIRST_SEGMENT);
  const bytes = readFileSync(path);
  bytes.fill(0x51, cut);
  writeFileSync(path, bytes);
  return folder;
}

for (const [part, cut, key] of [
  ['body of the first record', TORN_AT + 42, ' group 1 instance 2'],
  ['header of the second record', TORN_AT + 48 + 20, ''],
  ['body of the second record', APPEND_END - 8, ' group 1 instance 0'],
] as const) {
  test(`a tear in the ${part} is reported, and --write erases it as the engine does`, async (t) => {
    const folder = await tornLog(t, cut);
    const torn = filesOf(folder);
    const runs = await runReadOnlyCommands(t, folder);
    const verified = runs.get('verify');
    t.is(verified?.status, 1);
    t.regex(
      verified?.stdout ?? '',
      new RegExp(`^torn tail: segment 1 offset ${TORN_AT}${key}: \\d+ bytes of an append`),
    );
    t.regex(verified?.stdout ?? '', /^0 corrupt, 1 torn: 1 segment, 1 record,/m);
    t.regex(runs.get('inspect')?.stdout ?? '', /^0000000001\.seg +2 +torn /m);
    const statuses = runs.get('dump')?.lines.map((line) => JSON.parse(line).status);
    t.deepEqual(statuses, cut > TORN_AT + 48 + 40 ? ['sound', 'torn', 'torn'] : ['sound', 'torn']);
    const dry_run = runs.get('repair');
    t.is(dry_run?.status, 1);
    t.regex(dry_run?.stdout ?? '', new RegExp(`^would erase \\d+ bytes of 0000000001.seg from offset ${TORN_AT}: add`));

    const opened = putFiles(join(folderInMemory(t), 'log'), torn);
    const log = await open(t, 'portable', opened);
    t.true(log.recovery.torn_bytes > 0);
    await log.close();
    const run = await walTool('repair', folder, '--write');
    t.is(run.stdout, `erased ${log.recovery.torn_bytes} bytes of 0000000001.seg from offset ${TORN_AT}\n`);
    t.deepEqual([run.status, run.stderr], [0, '']);
    const repaired = filesOf(folder);
    t.deepEqual(repaired.get(FIRST_SEGMENT), filesOf(opened).get(FIRST_SEGMENT));
    t.deepEqual(
      new Map([...repaired, [FIRST_SEGMENT, null]]),
      new Map([...torn, [FIRST_SEGMENT, null]]),
      'nothing else changed',
    );
    t.is((await walTool('verify', folder)).status, 0);
    t.is((await walTool('repair', folder, '--write')).stdout, 'no torn tail: there is nothing to erase\n');
    t.deepEqual(filesOf(folder), repaired);
  });
}

test('corruption is never touched, with or without a torn tail', async (t) => {
  const folder = await tornLog(t, APPEND_END - 8);
  const path = join(folder, FIRST_SEGMENT);
  const bytes = readFileSync(path);
  flipBit(bytes, bytes.indexOf('kept'));
  writeFileSync(path, bytes);
  const run = await walTool('repair', folder, '--write');
  t.is(run.status, 1, 'the corruption remains');
  t.regex(run.stdout, /^not repaired: corruption: segment 1 offset 4096 group 1 instance 1: the body/);
  t.regex(run.stdout, /^erased /m);
  const erased = readFileSync(path);
  t.deepEqual(erased.subarray(0, TORN_AT), bytes.subarray(0, TORN_AT));

  const clean = await closedLog(t, APPENDS);
  const damaged = readFileSync(join(clean, FIRST_SEGMENT));
  flipBit(damaged, APPEND_END - 10);
  writeFileSync(join(clean, FIRST_SEGMENT), damaged);
  const files = filesOf(clean);
  const refused = await walTool('repair', clean, '--write');
  t.is(refused.status, 1);
  t.regex(refused.stdout, /no torn tail/);
  t.deepEqual(filesOf(clean), files);
});

test('a log that is in use is not repaired', async (t) => {
  const folder = await tornLog(t, APPEND_END - 8);
  const log = await open(t, 'portable', folder);
  const files = filesOf(folder);
  const run = await walTool('repair', folder, '--write');
  t.is(run.status, 2);
  t.regex(run.stderr, /^wal_tool: .* is in use by another process .*: stop it first\n$/);
  t.deepEqual(filesOf(folder), files);
  await log.close();
});
