/**
 * Tests the disk format of the two node records: a replica's own bootstrap state, and the newest state that each peer
 * has reported. The JSON keys are those of release 0.1.0, whose data folders must stay readable.
 */

import test from 'ava';
import {
  encodeNodeRecords,
  hasGroupRecords,
  initialMemberCount,
  NODE_GROUP,
  readNodeRecords,
} from '../../../src/ts/paxos/bootstrap/node_records.js';
import type { KnownPeer, OwnRecord } from '../../../src/ts/paxos/bootstrap/types.js';
import type { CorruptRecord, LogEngine } from '../../../src/ts/wal/engine.js';
import { fakeLog } from '../storage/fake_log.js';
import { reportOf } from '../transport/sockets.js';

const [a, b, c] = [1, 2, 3].map((seed) => reportOf(seed).incarnation);
const own: OwnRecord = {
  incarnation: a ?? '',
  boot_count: 4,
  origin: 'empty',
  agreed_members: [a ?? null, b ?? null, c ?? null],
  initial_members: [a ?? null, null, null],
  member_id: 1,
  member_ids: null,
};
const peers: KnownPeer[] = [
  { replica: 2, incarnation: b ?? '', boot_count: 1, boot_id: c ?? '', durable_progress: 2 ** 40, member_id: 2 },
];

/** Returns a log whose node records have the given bodies, indexed by slot. */
function logOf(
  bodies: readonly (string | Uint8Array)[],
  corrupt: readonly CorruptRecord[] = [],
): Pick<LogEngine, 'state' | 'recovery'> {
  return {
    recovery: fakeLog({ corrupt }).log.recovery,
    state: (group, slot) => {
      const body = bodies[slot];
      return group !== NODE_GROUP || body === undefined ? null : Buffer.from(body);
    },
  };
}

function written(): Buffer[] {
  return encodeNodeRecords(own, peers).map(({ body }) => Buffer.concat(body));
}

test('round-trips both node records', (t) => {
  t.deepEqual(
    encodeNodeRecords(own, peers).map(({ kind, group, instance }) => [kind, group, instance]),
    [
      [2, 0xffff_fffe, 0],
      [2, 0xffff_fffe, 1],
    ],
  );
  t.deepEqual(readNodeRecords(logOf(written())), { own, peers });
  t.deepEqual(readNodeRecords(logOf([])), { own: null, peers: [] });
});

test('round-trips the member ids of a replica that joined', (t) => {
  const joined = { ...own, member_id: 17, member_ids: [17, 33] };
  const bodies = encodeNodeRecords(joined, []).map(({ body }) => Buffer.concat(body));
  t.deepEqual(readNodeRecords(logOf(bodies)), { own: joined, peers: [] });
});

/**
 * The exact bodies of `own` and `peers` on disk. The keys are those of release 0.1.0: `birth` is the incarnation (a
 * random id of the replica's data), `start` the boot count, `run` the boot id, and `position` a counter of durable
 * votes. `agreed` lists the initial members that the replica agreed to, and `formed` the final ones. `place` is the
 * replica number.
 */
const OWN_JSON =
  '{"version":2,"birth":"0000000000000001","start":4,"origin":"empty",' +
  '"agreed":["0000000000000001","0000000000000002","0000000000000003"],' +
  '"formed":["0000000000000001",null,null],"member":1,"ids":null}';
const PEERS_JSON =
  '{"version":2,"peers":[{"place":2,"birth":"0000000000000002","start":1,"run":"0000000000000003",' +
  '"position":1099511627776,"member":2}]}';

test('writes the keys of release 0.1.0 in their order, and drops unknown keys when it reads', (t) => {
  t.deepEqual(written().map(String), [OWN_JSON, PEERS_JSON]);
  const extended = [OWN_JSON, PEERS_JSON].map((json) => json.replace('"birth"', '"unknown":1,"boot_count":9,"birth"'));
  const read = readNodeRecords(logOf(extended));
  t.deepEqual(read, { own, peers });
  const rewritten = encodeNodeRecords(read.own ?? own, read.peers).map(({ body }) => Buffer.concat(body).toString());
  t.deepEqual(rewritten, [OWN_JSON, PEERS_JSON]);
});

/** Version 1 records, which have no member ids. */
const VERSION_1 = [
  '{"version":1,"birth":"000000000000000a","start":4,"origin":"empty","agreed":["000000000000000a",null,null],' +
    '"formed":["000000000000000a",null,null],"member":1}',
  '{"version":1,"peers":[' +
    '{"place":2,"birth":"000000000000000b","start":1,"run":"000000000000000c","position":7,"votes":true},' +
    '{"place":3,"birth":"000000000000000d","start":2,"run":"000000000000000e","position":0,"votes":false}]}',
];

test('reads version 1 records', (t) => {
  const members = ['000000000000000a', null, null];
  const read = readNodeRecords(logOf(VERSION_1));
  t.deepEqual(read.own, {
    incarnation: '000000000000000a',
    boot_count: 4,
    origin: 'empty',
    agreed_members: members,
    initial_members: members,
    member_id: 1,
    member_ids: null,
  });
  t.deepEqual(
    read.peers.map(({ replica, member_id }) => [replica, member_id]),
    [
      [2, 2],
      [3, null],
    ],
  );
});

test('counts the initial members from the record, or from the configuration before bootstrap', (t) => {
  t.is(initialMemberCount(logOf(written()), 5), 3);
  t.is(initialMemberCount(logOf([]), 5), 5);
});

test('rejects malformed records as corrupt', (t) => {
  for (const body of ['', 'null', '{"version":0}', '{"version":2}', '{"version":1}', '{']) {
    t.throws(() => readNodeRecords(logOf([body])), { code: 'LOG_CORRUPT' }, body);
    t.throws(() => readNodeRecords(logOf([written()[0] ?? '', body])), { code: 'LOG_CORRUPT' }, body);
  }
  for (const wrong of [
    { birth: 'x' },
    { start: -1 },
    { origin: 'new' },
    { member: 'one' },
    { ids: [0] },
    { ids: 7 },
    { ids: undefined },
  ]) {
    const body = JSON.stringify({ ...JSON.parse(OWN_JSON), ...wrong });
    t.throws(() => readNodeRecords(logOf([body])), { code: 'LOG_CORRUPT' }, body);
  }
  for (const wrong of [{ place: 17 }, { run: '' }, { position: 0.5 }, { votes: 1, member: undefined }]) {
    const body = JSON.stringify({ version: 2, peers: [{ ...JSON.parse(PEERS_JSON).peers[0], ...wrong }] });
    t.throws(() => readNodeRecords(logOf([written()[0] ?? '', body])), { code: 'LOG_CORRUPT' }, body);
  }
});

test('rejects records of a newer version with LOG_FORMAT', (t) => {
  for (const bodies of [['{"version":3}'], [written()[0] ?? '', '{"version":3}']]) {
    t.throws(() => readNodeRecords(logOf(bodies)), { code: 'LOG_FORMAT', message: /start a newer release/ });
  }
});

test('refuses to fall back to the record before a damaged one', (t) => {
  const damaged = (group: number): CorruptRecord => ({ segment: 1, offset: 64, group, instance: 1 });
  t.throws(() => readNodeRecords(logOf(written(), [damaged(NODE_GROUP)])), {
    code: 'LOG_CORRUPT',
    message: /damaged/,
  });
  t.deepEqual(readNodeRecords(logOf(written(), [damaged(0)])), { own, peers });
});

test('does not count node records as records of a Paxos group', (t) => {
  t.false(hasGroupRecords({ groups: () => [] }));
  t.false(hasGroupRecords({ groups: () => [NODE_GROUP] }));
  t.true(hasGroupRecords({ groups: () => [0, NODE_GROUP] }));
});

test('refuses an initial feature level that is no count', (t) => {
  const damaged = OWN_JSON.replace('"birth"', '"initial_level":-1,"birth"');
  t.throws(() => readNodeRecords(logOf([damaged, PEERS_JSON])), { message: /initial feature level/ });
});

test('refuses a peer that is no object', (t) => {
  t.throws(() => readNodeRecords(logOf([OWN_JSON, '{"version":2,"peers":[null]}'])), { message: /not a JSON object/ });
});
