/**
 * Calls every method twice in each of several circumstances. No call may crash the store, and the answers must be those
 * in circumstances.txt. After an intended change, set PHXQUEUE_TEST_RECORD=1 and review the diff.
 */
import test from 'ava';
import { FEATURE_LEVEL_MAX } from '../../../src/ts/common/queue_api/feature_levels.js';
import { ignoreFailure, PhxError } from '../../../src/ts/errors.js';
import { QueueError } from '../../../src/ts/protocol/queues/errors.js';
import { type QueueMethod, SettleAction } from '../../../src/ts/protocol/queues/methods.js';
import { SingleCaller } from '../../../src/ts/rpc/server/direct_caller.js';
import { targetOf } from '../../../src/ts/store/host/context.js';
import { VirtualCluster, type VirtualStore } from '../../support/virtual_store.js';
import { callService } from './master/fixture.js';
import { prepareRequests } from './raw_requests.js';
import { recordedLines } from './recorded.js';

/** A call without an answer after this virtual time is recorded as "waits". */
const PATIENCE_MS = 200;

interface Circumstance {
  readonly level?: number;
  readonly is_stamped?: boolean;
  /** Runs before the first call. */
  readonly before?: (store: VirtualStore) => unknown;
  /** Runs when the first call has begun. */
  readonly during?: (store: VirtualStore) => unknown;
}

function depose({ log }: VirtualStore): void {
  log.role = () => ({ role: 'unknown' });
}

function close(store: VirtualStore): Promise<unknown> {
  return store.queues.context.apply(targetOf(store.partition('jobs')), 'close', true).catch(ignoreFailure);
}

function deleteGroup(store: VirtualStore): Promise<unknown> {
  const partition = store.partition('jobs');
  const queue = { ...partition.queue, version: partition.queue.version + 1, groups: [] };
  return store.queues.context.apply(targetOf(partition), 'install', { queue, index: 0 }).catch(ignoreFailure);
}

/** Makes a change that is applied just before the next command. */
function overtaking(change: (store: VirtualStore) => Promise<unknown>): Circumstance {
  const before = (store: VirtualStore): void => {
    store.log.intercept = () => {
      store.log.refuse(null);
      return change(store);
    };
  };
  return { before, is_stamped: true };
}

const CIRCUMSTANCES: Record<string, Circumstance> = {
  unstamped: {},
  stamped: { is_stamped: true },
  'level 8': { level: 8, is_stamped: true },
  'full disk': {
    is_stamped: true,
    before: (store) => Object.assign(store, { reserve_bytes: 0, floors: { work: 0, carry: 2 ** 30 } }),
  },
  'no memory': { before: (store) => Object.assign(store.memory_limits, { state_bytes_max: 1 }) },
  'busy log': {
    is_stamped: true,
    before({ log }) {
      log.intercept = () => Promise.reject(new PhxError('PROPOSE_FAST_REJECT', 'the log is overloaded'));
    },
  },
  'no master': { before: depose },
  'deposed meanwhile': { during: depose },
  'queue deleted meanwhile': overtaking(close),
  'group deleted meanwhile': overtaking(deleteGroup),
};

/** The outcome of a call, with the numbers and flags of its reply that say what it has done. */
function describe(reply: object): string {
  const shown = Object.entries(reply).filter(([name]) => /^(count|applied|duplicates?|suspended|next)$/.test(name));
  return ['OK', ...shown.flatMap(([name, value]) => (value ? `${name}=${value}` : []))].join(' ');
}

function describeFailure(error: Error): string {
  if (error instanceof QueueError) return `${error.reason}${error.outcome_unknown ? '?' : ''}`;
  return /^[A-Z_]+$/.test(error.message) ? error.message : `CRASH ${error.stack}`;
}

/** Resolves to the two answers to each request, and to the number of commands that they have caused. */
async function answersIn({ level = FEATURE_LEVEL_MAX, is_stamped, before, during }: Circumstance) {
  const cluster = new VirtualCluster();
  const { clock } = cluster;
  const store = cluster.addStore(1);
  const { log, machine } = store;
  const client = cluster.connect();
  log.level = level;
  cluster.history_bytes_max = 2 ** 30;
  await clock.finish(client.catalog.createQueue('jobs', { lease_ms: 2 ** 25 }));
  const call = (method: QueueMethod, body: Uint8Array) => store.service.methods[method]?.(body, new SingleCaller());
  const { requests, target } = await clock.finish(prepareRequests(client, 'jobs', call));
  const cases = Object.entries(requests);
  for (const action of ['ACK', 'EXTEND', 'RELEASE'] as const) {
    const settlement = { action: SettleAction[action], ids: [2], leases: [2], duration_ms: -1 };
    cases.push([`Settle ${action}`, { target, settlement }]);
  }
  const [snapshot, retention] = [Buffer.concat(machine.snapshot(0)), Buffer.concat(machine.retention(0))];
  const answers = new Map<string, string>();
  for (const [name, request] of cases) {
    const change = is_stamped ? { id: name, sent_ms: clock.wall_ms(), timeout_ms: 60_000, age_ms: 0 } : undefined;
    const attempt = async (onBegun?: Circumstance['during']): Promise<string> => {
      let answer = 'waits';
      void callService(store, name.split(' ')[0] as QueueMethod, {}, { change, ...request } as never)
        .then(describe, describeFailure)
        .then((text) => {
          answer = text;
        });
      onBegun?.(store);
      await clock.pass(PATIENCE_MS, () => answer !== 'waits');
      return answer;
    };
    before?.(store);
    log.chosen.length = 0;
    const both = new Set([await attempt(during), await attempt()]);
    answers.set(name, `${[...both].join(', then ')} (${log.chosen.length - log.count('tick')})`);
    // Each request meets the same state.
    store.queues.stop();
    await clock.advance(3);
    log.refuse(null);
    log.role = () => ({ role: 'master' });
    Object.assign(store, { reserve_bytes: null, floors: null });
    machine.restore(0, snapshot, retention);
    machine.restored(0);
    store.startProcess();
  }
  store.queues.stop();
  return { answers, fatal: cluster.fatal };
}

test('each method gives the recorded answers in each circumstance, and never crashes the store', async (t) => {
  const lines: string[] = [];
  /** The answers without a disturbance, by whether the requests are stamped. */
  const usual = new Map<boolean | undefined, Map<string, string>>();
  for (const [title, circumstance] of Object.entries(CIRCUMSTANCES)) {
    const { answers, fatal } = await answersIn(circumstance);
    const crashes = [...answers].filter(([, answer]) => /CRASH|SYS/.test(answer));
    t.deepEqual([...fatal, ...crashes], [], title);
    const methods = new Map<string, string[]>();
    for (const [name, answer] of answers)
      if (answer !== usual.get(circumstance.is_stamped)?.get(name))
        methods.set(answer, [...(methods.get(answer) ?? []), name]);
    lines.push(`# ${title}`, ...Array.from(methods, ([answer, names]) => `${answer}: ${names.join(', ')}`));
    // The later circumstances list only what differs from the first two.
    if (!usual.has(circumstance.is_stamped)) usual.set(circumstance.is_stamped, answers);
  }
  t.deepEqual(lines, recordedLines('circumstances.txt', lines));
});
