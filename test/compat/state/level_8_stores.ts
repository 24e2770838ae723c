/** Produces the logs of two stores for each effect of feature level 8 whose commands only a master proposes. */
import assert from 'node:assert/strict';
import type { ExecutionContext } from 'ava';
import { Verdict } from '../../../src/ts/protocol/queues/verdicts.js';
import type * as Pause from '../../../src/ts/store/host/backup/pause.js';
import type * as Restores from '../../store/named/restore/fixture.js';
import { definitionOf } from '../../store/named/schedules/fixture.js';
import type * as Sources from '../../store/named/sources/fixture.js';
import type * as Undos from '../../store/named/workflows/undos/fixture.js';
import type { VirtualCluster } from '../../support/virtual_store.js';
import { LEVEL_8_WORKFLOWS } from './level_8_workflows.js';
import { type LogStart, type RecordedLog, startOf, valuesOf } from './recorded_logs.js';

type World = Awaited<ReturnType<typeof Sources.startOutbox>>;
type Log = Pick<RecordedLog, 'name' | 'values' | 'start'>;

const DAY_MS = 86_400_000;

/** Gives rows and controls each verdict that a cluster can give without a restore. */
async function outboxRows({ verdicts, abort, pay, next, clock }: World): Promise<void> {
  const draft = { dedup_id: 'draft', dedup_mode: 'replace', delay_ms: DAY_MS } as const;
  const rows = [
    { name: 'a', dedup_id: 'a', row: { created_ms: clock.wall_ms() } },
    { name: 'copy', dedup_id: 'a' },
    { name: 'b', row: { abort: { reason: 'cancelled', created_ms: clock.wall_ms() } } },
    { name: 'c', ...draft },
  ];
  assert.deepEqual(await verdicts(rows), ['stored_stable', 'duplicate', 'stored_stable', 'stored_stable']);
  assert.deepEqual(await verdicts([{ name: 'd', ...draft }]), ['replacing_stable']);
  assert.deepEqual([await abort('b'), await abort('d', { force: true })], ['aborted_unstarted', 'aborted_unstarted']);
  assert.deepEqual([await abort('none'), await abort('a', { group: 'none' })], ['unknown_target', 'refused']);
  await (await next()).wait('paid', 'signal', 1_000);
  await clock.advance(2_000);
  assert.deepEqual([await pay('a'), await pay('a', { name: 'packed' })], ['late', 'timely']);
  const running = await next();
  assert.equal(await abort('a', { group: 'default' }), 'aborted');
  await running.ack();
  assert.deepEqual([await abort('a'), await pay('a', { name: 'sent' })], ['too_late', 'message_finished']);
}

/** Protects a queue. One relay is forgotten, and the other expires. */
async function catalogEntries({ run, client, clock }: World): Promise<void> {
  await run(client.catalog.updateQueue('orders', { protected: true }));
  for (const id of ['forgotten', 'silent']) await run(client.restore.report(id, { name: id, state: 'sending' }));
  await run(client.restore.forgetRelay('forgotten'));
  clock.wall_offset_ms += 8 * DAY_MS;
  await clock.advance(2_000);
  assert.deepEqual(await run(client.restore.relays()), []);
}

/** Writes what a restore marks: a row, a workflow whose child waits to be sent, and a schedule. */
async function beforeRestore(world: World): Promise<void> {
  const { run, client, child_store } = world;
  await run(client.catalog.createQueue('failed', {}));
  await run(client.catalog.updateQueue('orders', { dead_letter_queue: 'failed' }));
  await run(client.restore.report('shop', { name: 'shop', state: 'sending' }));
  await run(client.schedules.put('orders', 'daily', definitionOf('daily', { every_ms: DAY_MS })));
  const parent = await world.begin();
  child_store.is_reachable = false;
  await parent.spawn('parts', 1);
  await world.sendRows([{ name: 'a' }, { name: 'b' }, { name: 'c' }]);
}

/** Sends rows and controls again with their first verdicts, and ends the hold. */
async function afterRestore(world: World, { resume }: typeof Restores): Promise<void> {
  const { run, client, clock, abort } = world;
  await world.sendRows([
    { name: 'd', row: { verdict: Verdict.stored_stable, created_ms: clock.wall_ms() } },
    { name: 'e', row: { may_have_run: true } },
  ]);
  await abort('a', { verdict: Verdict.aborted });
  await abort('b', { verdict: Verdict.aborted_unstarted });
  await world.pay('c', { verdict: Verdict.timely });
  assert.deepEqual(await world.ready(), []);
  // The requests of the lost master end first.
  await clock.advance(60_000);
  world.child_store.is_reachable = true;
  await run(resume(client));
  await run(client.schedules.setPaused('orders', 'daily', false));
  await (await world.next('parts')).ack();
  assert.deepEqual((await world.ready()).sort(), ['c', 'd', 'e', 'order']);
  assert.equal((await run(client.admin.stats('orders'))).groups[0]?.staying_dead, 1);
  await run(client.admin.drop('orders', 'default', { all: true }));
}

/** The log of each store. `start` is that of store 1. */
function logsOf(name: string, { stores }: VirtualCluster, start?: LogStart): Promise<Log[]> {
  const logs = stores.map(async ({ store_id, log }): Promise<Log> => {
    const own = { name: `level 8, ${name}, store ${store_id}`, values: await valuesOf(log) };
    return start && store_id === 1 ? { ...own, start, values: own.values.slice(start.instance) } : own;
  });
  return Promise.all(logs);
}

/** The logs without their digests. `load` imports a module of the release, and `host` is its folder with backup/. */
export async function level8StoreLogs(load: <Module>(path: string) => Promise<Module>, host: string): Promise<Log[]> {
  const { startUndos } = await load<typeof Undos>('test/store/named/workflows/undos/fixture.js');
  const { startOutbox } = await load<typeof Sources>('test/store/named/sources/fixture.js');
  const restores = await load<typeof Restores>('test/store/named/restore/fixture.js');
  const { RestorePause } = await load<typeof Pause>(`${host}/backup/pause.js`);
  // The fixtures need a test only to compare repeated replies, and for their last check of the stores.
  const checks: (() => void)[] = [];
  const teardown = (check: () => void): void => void checks.push(check);
  const test = { teardown, deepEqual: assert.deepEqual } as unknown as ExecutionContext;

  const logs: Log[] = [];
  for (const write of LEVEL_8_WORKFLOWS) {
    const world = await startUndos(test);
    await write(world);
    logs.push(...(await logsOf(write.name, world.cluster)));
  }
  for (const write of [outboxRows, catalogEntries]) {
    const world = await startOutbox(test, { history_ms: DAY_MS });
    await write(world);
    logs.push(...(await logsOf(write.name, world.cluster)));
  }

  const world = await startOutbox(test, { history_ms: DAY_MS });
  const { store } = world;
  await beforeRestore(world);
  restores.hold([store]);
  store.backUp()(new RestorePause(), false);
  const start = startOf(store.machine, store.log.appliedThrough(0));
  await afterRestore(world, restores);
  store.log.corrupt.clear();
  logs.push(...(await logsOf(afterRestore.name, world.cluster, start)));
  for (const check of checks) check();
  return logs;
}
