import { execFile } from 'node:child_process';
import { readFileSync } from 'node:fs';
import { join, resolve } from 'node:path';
import test, { type ExecutionContext } from 'ava';
import { storeTool } from '../../../src/ts/cli/store_tool.js';
import { STAYING_MASTERS } from '../../cluster/fixture.js';
import { Caller } from '../../store/caller.js';
import { NO_CURSOR } from '../../store/requests.js';
import { StoreCluster } from '../../store/store_fixture.js';

interface Ran {
  readonly status: number;
  readonly lines: readonly string[];
  readonly complaints: readonly string[];
}

async function run(cluster: StoreCluster, ...args: string[]): Promise<Ran> {
  const lines: string[] = [];
  const complaints: string[] = [];
  const output = { print: (line: string) => lines.push(line), printError: (line: string) => complaints.push(line) };
  const status = await storeTool(['-f', join(cluster.folder, 'global.conf'), ...args], output);
  return { status, lines, complaints };
}

/** A program beside this process, which goes on: the stores are in it. */
function runBeside(
  program: string,
  args: readonly string[],
): Promise<{ status: number; output: string; errors: string }> {
  return new Promise((done) => {
    const child = execFile(process.execPath, [program, ...args], (_, output, errors) => {
      done({ status: child.exitCode ?? -1, output, errors });
    });
  });
}

async function three(t: ExecutionContext): Promise<{ cluster: StoreCluster; caller: Caller }> {
  // So long that no replica loses its lease for want of a processor; nor are groups brought home meanwhile.
  const topic = { store_paxos_master_lease: 5_000, ...STAYING_MASTERS };
  const cluster = await StoreCluster.start(t, { replicas: 3, groups: 2, topic });
  return { cluster, caller: new Caller(t, cluster) };
}

/** Place of the replica that leads a group. */
async function masterOf(cluster: StoreCluster, group: number): Promise<number> {
  const { lines } = await run(cluster, 'masters', '--json');
  return JSON.parse(lines[0] ?? '')[group].place;
}

test('echo, status and masters ask each replica', async (t) => {
  const { cluster } = await three(t);
  const echo = await run(cluster, 'echo', 'who is there');
  t.is(echo.status, 0);
  t.regex(echo.lines[2] ?? '', /^replica 3 \(127\.0\.0\.1:\d+\): "who is there" in \d+(\.\d)? ms$/);

  const status = await run(cluster, 'status');
  t.is(status.status, 0, status.complaints.join());
  t.is(status.lines.length, 4);
  t.regex(status.lines[1] ?? '', /^1 {2}.*ready +votes +2 peers +leads \d of 2/);
  const pages = JSON.parse((await run(cluster, 'status', '--json')).lines.join(''));
  t.deepEqual(
    pages.map(({ page }: { page: { replica: number } }) => page.replica),
    [1, 2, 3],
  );

  const masters = await run(cluster, 'masters');
  t.is(masters.status, 0);
  t.regex(masters.lines.join('\n'), /leads[\s\S]*groups? /);
  const map = JSON.parse((await run(cluster, 'masters', '--json')).lines[0] ?? '');
  t.deepEqual(Object.keys(map[1]), ['group', 'place', 'address']);
  t.is(map[1].address, `127.0.0.1:${cluster.addresses[map[1].place - 1]?.port}`);
});

test('a replica that is away is named, and the exit status says so', async (t) => {
  const { cluster } = await three(t);
  await cluster.store(2).close();
  const status = await run(cluster, 'status');
  t.is(status.status, 1);
  t.regex(status.lines[3] ?? '', /^3 .*no answer/);
  t.is((await run(cluster, 'echo')).status, 1);
  const masters = await run(cluster, 'masters');
  t.regex(masters.complaints[0] ?? '', /^replica 3 \(127\.0\.0\.1:\d+\): no answer: /);
});

test('queues shows depth and lag as masters see them', async (t) => {
  const { cluster, caller } = await three(t);
  const first = Number(await caller.add(4, ['a', 'b', 'c']));
  await caller.add(5, ['d']);
  const { next_cursor_id } = await caller.get(4, NO_CURSOR, NO_CURSOR);
  await caller.get(4, BigInt(first), next_cursor_id);
  const { status, lines } = await run(cluster, 'queues', '--json');
  t.is(status, 0);
  const [four, five] = JSON.parse(lines[0] ?? '');
  t.like(four, { queue: 4, group: 0, items: 3, first_cursor: first, last_cursor: first + 2 });
  const lag = { consumer_group: 1, acknowledged: first, handed_out: first + 2, lag_items: 2 };
  t.deepEqual(four.consumer_groups, [lag]);
  t.like(five, { queue: 5, group: 1, items: 1 });
  const table = await run(cluster, 'queues', '--queue', '4', '--lagging');
  t.is(table.lines.length, 2);
  t.regex(table.lines[1] ?? '', new RegExp(`^ +4 +3 +${first} +${first + 2} +1 +${first} +${first + 2} +2$`));
  await caller.get(4, BigInt(first + 2), BigInt(first + 2));
  t.is((await run(cluster, 'queues', '--queue', '4', '--lagging')).lines.length, 1);
});

test('peek shows items and acknowledges nothing', async (t) => {
  const { cluster, caller } = await three(t);
  const first = await caller.add(4, ['a', 'b', 'c']);
  const { status, lines } = await run(cluster, 'peek', '--queue', '4', '--group', '1', '--json');
  t.is(status, 0);
  const items = lines.map((line) => JSON.parse(line));
  t.deepEqual(
    items.map(({ cursor, buffer_base64 }) => [cursor, Buffer.from(buffer_base64, 'base64').toString()]),
    ['a', 'b', 'c'].map((text, index) => [Number(first) + index, text]),
  );
  t.like(items[0], { pub_id: 1, handle_id: 2, uin: '7', enqueued_at: '2023-11-14T22:13:20.005Z' });
  const after = await run(cluster, 'peek', '--queue', '4', '--group', '1', '--after', String(first), '--count', '1');
  t.is(after.lines.length, 1);
  t.regex(after.lines[0] ?? '', /^\d+ 2023-11-14T22:13:20\.005Z pub 1 handle 2 uin 7 count 0: "b"$/);
  t.is((await caller.getAll(4)).items.length, 3, 'they are all still there');
  t.is((await run(cluster, 'peek', '--queue', '77', '--group', '1')).status, 1, 'no such queue');
});

test('reset-fences lets consumers without locks in again', async (t) => {
  const { cluster, caller } = await three(t);
  await caller.add(4, ['a']);
  await caller.get(4, NO_CURSOR, NO_CURSOR, { fence_token: 12n });
  await t.throwsAsync(caller.get(4, NO_CURSOR, NO_CURSOR, { process_id: 1n }), { message: 'Get: 10302' });
  t.is((await run(cluster, 'reset-fences', '--queue', '5')).status, 0);
  await t.throwsAsync(caller.get(4, NO_CURSOR, NO_CURSOR, { process_id: 1n }), { message: 'Get: 10302' });
  const { status, lines } = await run(cluster, 'reset-fences', '--queue', '4', '--group', '1');
  t.is(status, 0);
  t.regex(lines.join('\n'), /queue 4, consumer group 1: token 12 is forgotten/);
  t.is((await caller.get(4, NO_CURSOR, NO_CURSOR, { process_id: 1n })).items.length, 1);
});

// By itself: a hand-over has little time, and the stores of the other tests start in this very thread.
test.serial('hand-over lets another replica lead', async (t) => {
  const { cluster } = await three(t);
  const before = await masterOf(cluster, 0);
  const to = (before % 3) + 1;
  const { status, lines, complaints } = await run(cluster, 'hand-over', '--group', '0', '--to', String(to));
  t.is(status, 0, complaints.join());
  t.deepEqual(lines, ['handed over: group 0']);
  t.is(await masterOf(cluster, 0), to);
  t.true(cluster.lines.some((line) => line.includes(`request of an operator groups=0 to=${to}`)));

  const all = await run(cluster, 'hand-over', '--from', String(to), '--json');
  t.is(all.status, 0);
  t.true(JSON.parse(all.lines[0] ?? '').handed_over.includes(0));
  t.not(await masterOf(cluster, 0), to);
  const again = await run(cluster, 'hand-over', '--group', '0', '--from', String(to));
  t.is(again.status, 1);
  t.regex(again.lines[0] ?? '', /nothing to hand over/);
});

test('wrong usage is said, with exit status 2', async (t) => {
  const cluster = await StoreCluster.prepare(t, { replicas: 1 });
  for (const args of [
    [],
    ['nonsense'],
    ['queues', '--queue', 'x'],
    ['peek', '--queue', '1'],
    ['hand-over'],
    ['hand-over', '--from', '9'],
    ['status', '--unknown'],
  ]) {
    const { status, complaints } = await run(cluster, ...args);
    t.is(status, 2, args.join(' '));
    t.regex(complaints[0] ?? '', /^store_tool_main: /);
  }
});

test('each function has help, and is in the list and in the documentation', async (t) => {
  const cluster = await StoreCluster.prepare(t, { replicas: 1 });
  const { status, lines } = await run(cluster, '--help');
  t.is(status, 0);
  const page = readFileSync('docs/operations.md', 'utf8');
  for (const name of ['status', 'masters', 'queues', 'peek', 'hand-over', 'echo']) {
    t.regex(lines.join('\n'), new RegExp(`^ {2}${name} `, 'm'));
    t.true(page.includes(`store_tool_main ${name}`), `${name} is documented`);
    const help = await run(cluster, name, '--help');
    t.is(help.status, 0);
    t.regex(help.lines[0] ?? '', /^Usage: store_tool_main /);
    t.regex(help.lines[0] ?? '', /Exit status: 0/);
  }
});

test('test_get_main prints what a queue has, and each Get acknowledges what the one before printed', async (t) => {
  const { cluster, caller } = await three(t);
  await caller.add(4, ['a', 'b']);
  const get = (...more: string[]) => {
    const args = ['-f', join(cluster.folder, 'global.conf'), '-t', '1000', '-s', '1', '-q', '4', '-c', '1', ...more];
    return runBeside(resolve('bin/test_get_main'), args);
  };
  const random = await get('-r', '--count', '2');
  t.regex(random.output, /^ret 0 OK items 2 .*\n {2}cursor_id \d+ handle_id 2 uin 7 pub_id 1 count 0 "a"$/m);
  t.is((await caller.getAll(4)).items.length, 2, 'with -r nothing is acknowledged');
  const taken = await get('--count', '2');
  t.is(taken.status, 0, taken.errors);
  t.regex(taken.output, /"b"\nret 0 OK items 0 /);
  t.is((await caller.getAll(4)).items.length, 0);
  const wrong = await get('-q', '77', '--count', '5');
  t.is(wrong.status, 1);
  t.is(wrong.output.trim().split('\n').length, 1, 'it ends with the first negative code');
  t.regex((await runBeside(resolve('bin/test_get_main'), ['--help'])).output, /It ACKNOWLEDGES/);
});
