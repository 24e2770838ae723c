/** The rules on statuses, against scripted histories. */
import test from 'ava';
import { decode, encode } from '../../../src/ts/protocol/messages.js';
import { ResultNote, SettleAction } from '../../../src/ts/protocol/queues/methods.js';
import { History } from './history.js';
import { Statuses } from './statuses.js';

const LEASE = 9;
const REFUND = { action: SettleAction.RELEASE, ids: [5], leases: [LEASE - 1], unstarted: true };

/** Returns the rules that a status with `attempts` breaks, after a worker has got attempt 3 and taken `action`. */
async function brokenBy(action: 'ack' | 'nack' | 'extend', attempts: number, releases: readonly (typeof REFUND)[]) {
  const world = { timeline: { now_ms: 0 }, plan: { faults: { drift: 0 } }, sometimes: () => undefined };
  const history = new History(world as never, []);
  const queue = { name: 'strict', groups: ['a'], settings: { retention_ms: 0 } };
  const content = { id: 'id', body: Buffer.from('0'), key: '', tenant: '', priority: 4 };
  history.sent.push({ serial: 0, queue, content } as never);
  const receive = { queue, group: 'a', began_ms: 0, per_key: 1, lease_ms: 1_000 };
  const received = { receipt: `1.2.3.0.5.${LEASE}`, attempt: 3, steps: [], renewal: 0, ...content };
  const [delivery] = history.received(receive as never, [received as never], 0);
  const target = { queue_uid: 2, group_id: 3 };
  for (const settlement of releases) {
    history.settling(decode('SettleRequest', encode('SettleRequest', { target, settlement })));
  }
  delivery?.settlements.push({ action, is_fatal: false, began_ms: 1, ended_ms: 2, outcome: 'applied' });
  world.timeline.now_ms = 3;
  const details = {
    outcome: action === 'ack' ? 'acknowledged' : '',
    errors: action === 'nack' ? [{ attempt: attempts, reason: `[${LEASE}]` }] : [],
    result_note: ResultNote.NONE,
    result: new Uint8Array(0),
  };
  const state = { ack: 'done', nack: 'ready', extend: 'in_flight' }[action];
  const find = async () => ({ groups: [{ group: 'a', state, attempts, details }], ...content });
  const attempt = (_queue: unknown, _group: unknown, reading: unknown) => reading;
  const statuses = new Statuses(history);
  await statuses.observeAll({ world, queues: { status: { find } }, options: () => ({}), attempt } as never);
  statuses.finish();
  return [...history.violations.keys()];
}

for (const [action, rules] of [
  ['nack', ['false errors']],
  ['ack', ['false outcome', 'result lost or changed']],
  ['extend', ['live lease not shown']],
] as const) {
  test(`only the refund of an earlier lease may lower the attempt in a status: ${action}`, async (t) => {
    for (const attempts of [2, 3]) t.deepEqual(await brokenBy(action, attempts, [REFUND]), []);
    for (const attempts of [1, 4]) t.deepEqual(await brokenBy(action, attempts, [REFUND, REFUND]), [...rules]);
    for (const other of [{ unstarted: false }, { ids: [6] }, { leases: [LEASE + 1] }]) {
      t.deepEqual(await brokenBy(action, 2, [{ ...REFUND, ...other }]), [...rules]);
    }
  });
}
