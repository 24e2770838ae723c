/** The end of a run: all work must finish, the schedules must go on, and then no state may be left. */
import { partitionStats } from '../../../../src/ts/store/delivery/admin/stats.js';
import { waitingSendsOf } from '../../../../src/ts/store/features/forwarding/state/waiting_sends.js';
import { identitiesOf } from '../../../../src/ts/store/features/identities/state/identities.js';
import { returningOf } from '../../../../src/ts/store/features/returns/state/returning.js';
import { schedulesOf } from '../../../../src/ts/store/features/schedules/state/state.js';
import { workflowsOf } from '../../../../src/ts/store/features/workflows/state/slot.js';
import { rowBytesOf } from '../../../../src/ts/store/host/memory/usage.js';
import type { Partition } from '../../../../src/ts/store/queue/partition.js';
import { checkAllArrived, publicId } from './rules/forwarding.js';
import { checkOrphans } from './rules/workflows.js';
import { restart, resume } from './stores.js';
import { placeOf } from './view.js';
import { receive, SIGNALS } from './workers.js';
import { DEAD, QUEUES, type World } from './world.js';

const ALL_QUEUES = [...QUEUES, DEAD];
const ROUNDS_MAX = 300;
const HOUR_MS = 3_600_000;

/** Stops the faults, and does what healthy workers would do. */
export async function drain(world: World): Promise<void> {
  const { clock, client, observer, cluster } = world;
  [world.has_faults, world.is_stalled] = [false, false];
  for (const store of cluster.stores) store.setLevel(world.level);
  await clock.until('the actions have ended', () => world.running === 0);
  if (observer.restores > 0) await clock.finish(resume(world));
  await clock.until('the moves have ended', () => world.moves.by_id.size === 0);
  // Virtual stores do not announce that they rejoin. A real change, here of `lease_ms`, brings their groups up to date.
  for (const queue of ALL_QUEUES)
    await clock.finish(client.catalog.updateQueue(queue, { max_bytes: 0, retention_ms: 0, lease_ms: 1_500 }));
  await clock.advance(5_000);
  checkOrphans(observer);
  const since_ms = clock.wall_ms();
  for (const queue of QUEUES) {
    const names: string[] = [];
    let after = '';
    do {
      const page = await clock.finish(client.schedules.list(queue, { after, limit: 10 }));
      names.push(...page.schedules.map(({ name }) => name));
      after = page.next;
    } while (after !== '');
    for (const name of names) {
      const hasRun = (): boolean =>
        partitionsOf(world).some((each) => (schedulesOf(each)?.get(name)?.last_ms ?? 0) > since_ms);
      observer.check(await workUntil(world, hasRun), 'a schedule goes on', name);
      await clock.finish(client.schedules.delete(queue, name));
    }
  }
  const isForwarding = (partition: Partition): boolean =>
    waitingSendsOf(partition).count + returningOf(partition).refs.count > 0 ||
    (partition.settings.dead_letter_queue !== '' && [...partition.groups.values()].some(({ dead }) => dead.count > 0));
  await workUntil(
    world,
    () =>
      !observer.jobs.some(({ is_open, blocks_key }) => is_open || blocks_key) &&
      !partitionsOf(world).some(isForwarding),
  );
  for (const job of observer.jobs) observer.check(!job.is_open, 'every message finishes', job);
  checkAllArrived(observer);
  const areJoined = (): boolean => !partitionsOf(world).some((each) => workflowsOf(each)?.spawned.unfinished_count);
  observer.check(await workUntil(world, areJoined), 'every child is counted', 'a parent still awaits one');
}

/** Drops the dead letters and outlasts the history. */
export async function checkNothingLeft(world: World): Promise<void> {
  const { clock, client, observer } = world;
  for (const job of observer.jobs.filter(({ dead_letters }) => dead_letters > 0))
    await clock.finish(client.admin.drop(job.partition.queue.name, job.group.entry.name, { ids: [publicId(job)] }));
  for (let round = 0; round < 5 && partitionsOf(world).some(leftIn); round += 1) {
    clock.wall_offset_ms += 2 * HOUR_MS;
    // A new master looks at once for the journals of forwarded dead letters, and not only after ten minutes.
    for (const store of world.cluster.stores) restart(world, store);
    // It takes 10 s to ask for children, and only then learns of those whose ends a restore has taken back.
    const has_children = partitionsOf(world).some((each) => workflowsOf(each)?.spawned.targets.size);
    await clock.advance(has_children ? 12_000 : 6_000);
  }
  for (const each of partitionsOf(world))
    observer.check(!leftIn(each), 'counts and memory return to zero', `${placeOf(each)} has ${leftIn(each)}`);
}

async function workUntil(world: World, isDone: () => boolean): Promise<boolean> {
  const { clock, client, observer } = world;
  for (let round = 0; round < ROUNDS_MAX && !isDone(); round += 1) {
    for (const job of observer.jobs.filter(({ status }) => status?.waiting_for === 'signal'))
      for (const name of SIGNALS)
        void world.start(() => client.workflows.signal(job.partition.queue.name, publicId(job), { name, value: '1' }));
    for (const job of observer.jobs.filter(({ blocks_key }) => blocks_key))
      void world.start(() =>
        client.admin.redrive(job.partition.queue.name, job.group.entry.name, { ids: [publicId(job)] }),
      );
    const ready = observer.jobs.filter(({ status }) => status?.state === 'ready');
    for (const job of new Map(ready.map((each) => [each.group, each])).values()) {
      void world.start(async () => {
        const receipts = (await receive(world, job, 100)).map(({ receipt }) => receipt);
        await client.leases.ack(job.partition.queue.name, receipts);
      });
    }
    await clock.advance(ready.length > 0 ? 100 : 500);
  }
  return isDone();
}

function partitionsOf({ cluster }: World): Partition[] {
  return cluster.stores.flatMap(({ state }) => [...state.values()]);
}

/** Lists the counts and sizes of a partition that are not zero. */
function leftIn(partition: Partition): string {
  const { shared } = partition;
  const { bytes, history_bytes, waiting_sends, groups } = partitionStats(partition, 0);
  const sizes = {
    bytes,
    history_bytes,
    waiting_sends,
    messages: groups.some(({ ready, in_flight, delayed, dead }) => ready || in_flight || delayed || dead),
    records: [...partition.tables()].some(({ refs }) => Number.isFinite(refs.firstInstance())),
    backlog: shared?.state_bytes,
    indexes: shared?.index_bytes,
    tenants: partition.delayed_tenant_bytes,
    outcomes: shared?.groups.some(({ outcomes }) => outcomes.state_bytes > 0),
    ends: shared?.groups.some(({ ends }) => ends?.state_bytes),
    renewals: shared?.groups.some((group) => identitiesOf(group)?.renewals.state_bytes),
    lifted_blocks: shared?.groups.some(({ redrives }) => redrives.lifted !== null),
    rows: rowBytesOf(partition),
    workflows: workflowsOf(partition)?.state_bytes,
    ended_journals: workflowsOf(partition)?.journals.ended_bytes,
  };
  return Object.entries(sizes)
    .flatMap(([name, size]) => (size ? `${name}=${size}` : []))
    .join(' ');
}
