import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import test, { type ExecutionContext } from 'ava';
import { newestGroups, type Said, viewOf } from '../../src/ts/cli/store_tool/members_view.js';
import { storeTool } from '../../src/ts/cli/store_tool.js';
import { lineLogger } from '../../src/ts/common/logger.js';
import type { GroupMembers, MembersResponse } from '../../src/ts/protocol/messages.js';
import { RpcServer } from '../../src/ts/rpc/server/server.js';

const HOST = '127.0.0.1';

/** Runs the program. */
async function run(...args: string[]): Promise<{ code: number; out: string; err: string }> {
  const out: string[] = [];
  const err: string[] = [];
  const code = await storeTool(args, { print: (line) => out.push(line), printError: (line) => err.push(line) });
  return { code, out: out.join('\n'), err: err.join('\n') };
}

/** A file in a folder of its own. */
function fileWith(t: ExecutionContext, text: string): string {
  const folder = mkdtempSync(join(tmpdir(), 'phxqueue-store-tool-'));
  t.teardown(() => rmSync(folder, { recursive: true, force: true }));
  const file = join(folder, 'client.conf');
  writeFileSync(file, text);
  return file;
}

test('in the form of the original a server sends the text back', async (t) => {
  const server = await RpcServer.listen({
    host: HOST,
    port: 0,
    service: 'store',
    methods: {},
    logger: lineLogger((_level, line) => t.log(line)),
  });
  t.teardown(() => server.close(0));
  const file = fileWith(t, `[Server]\nServerCount = 1\n\n[Server0]\nIP = ${HOST}\nPort = ${server.port}\n`);
  t.deepEqual(await run('-c', file, '-f', 'PHXEcho', '-s', 'hello'), {
    code: 0,
    out: 'PHXEcho return 0\nresp: {\nhello\n}',
    err: '',
  });
  await server.close(0);
  const gone = await run('-c', file, '-f', 'PHXEcho', '-s', 'hello');
  t.is(gone.code, 1);
  t.is(gone.out, 'PHXEcho return -1');
});

test('wrong usage is exit status 2, with what to do instead', async (t) => {
  const file = fileWith(t, '[Server]\nServerCount = 1\n');
  for (const [args, reason] of [
    [[], /no function is named: use .*members/],
    [['member'], /member is no function: use .*members/],
    [['members', 'promote'], /members promote: use list, add or remove/],
    [['members', 'add'], /one PLACE/],
    [['members', 'list', '1'], /one PLACE/],
    [['members', 'add', '1', '2'], /2 is too much/],
    [['members', 'remove', '1', '--learner'], /--learner goes with add/],
    [['members', 'add', '1', '--timeout', '0'], /--timeout takes seconds/],
    [['members', '--group', '1'], /Unknown option '--group'/],
    [['members', '-f', '/nowhere'], /\/nowhere/],
    [['members', 'add', 'x', '-f', 'etc/globalconfig.conf'], /x is no PLACE/],
    [
      ['members', '--topic', 'no', '-f', 'etc/globalconfig.conf'],
      /name one with --topic: etc\/globalconfig.conf has test/,
    ],
    [['members', '--store', '7', '-f', 'etc/globalconfig.conf'], /name one with --store: topic test has 1/],
    [['-c', file, '-f', 'PHXEcho', '-s', 'x'], /Server0.IP: missing/],
    [['-c', file, '-f', 'Add'], /only -f PHXEcho is known/],
    [['-c', '/nowhere', '-f', 'PHXEcho', '-s', 'x'], /no such file/],
  ] as const) {
    const { code, err } = await run(...args);
    t.is(code, 2, args.join(' '));
    t.regex(err, reason);
  }
});

test('the program and its functions say how they are used', async (t) => {
  const whole = await run('--help');
  t.is(whole.code, 0);
  t.regex(whole.out, /members +the replicas of a store[\s\S]*-c <client.conf> -f PHXEcho/);
  const members = await run('members', '--help');
  t.is(members.code, 0);
  t.regex(members.out, /members add PLACE \[--learner\]/);
});

function group(
  group_id: number,
  chosen_at: bigint,
  master: number,
  voters: number[],
  learners: number[] = [],
): GroupMembers {
  const member = (votes: boolean) => (place: number) => {
    return { member_id: place, place, votes, birth: '0'.repeat(16), host: HOST, paxos_port: 1 };
  };
  const members = [...voters.map(member(true)), ...learners.map(member(false))];
  return { group_id, master, chosen_at, members, outcome: 0, detail: '' };
}

function said(place: number, groups: GroupMembers[], more: Partial<MembersResponse> = {}): Said {
  const addr = { ip: HOST, port: 5_000 + place, paxos_port: 6_000 + place };
  const response = { place, places: 3, votes: true, obstacle: '', mismatch: '', groups, joining: [], ...more };
  return { place, addr, response, reason: '' };
}

test('what the replicas say is put together: the newest members, who leads, what is wrong', (t) => {
  const behind = [group(0, 0n, 1, [1, 2]), group(1, 0n, 2, [1, 2])];
  const newest = [group(0, 9n, 1, [1, 2, 3]), group(1, 8n, 2, [1, 2], [3])];
  const all = [said(1, newest), said(2, behind), said(3, newest, { votes: false, obstacle: 'it waits' })];
  t.deepEqual(newestGroups(all), newest);
  const view = viewOf(all);
  t.deepEqual(
    view.places.map(({ voter_in, learner_in, leads, votes }) => [voter_in, learner_in, leads, votes]),
    [
      [2, 0, 1, true],
      [2, 0, 1, true],
      [1, 1, 0, false],
    ],
  );
  t.deepEqual(view.problems, ['replica 3: it waits']);
  const silent: Said = { ...said(2, []), response: null, reason: 'refused' };
  const broken = viewOf([said(1, newest, { mismatch: 'they differ' }), silent]);
  t.deepEqual(broken.problems, [
    'replica 2: no answer: refused',
    'replica 3: not in the configuration',
    'by the configuration of replica 1: they differ',
    'groups without a master: 1',
  ]);
  const [first] = viewOf([said(1, newest, { place: 2 })]).problems;
  t.is(first, 'replica 1: it takes itself for replica 2: its configuration is another one');
});
