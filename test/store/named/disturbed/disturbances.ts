/** The table of disturbances. */
import { sleep } from '../../../../src/ts/common/time/environment.js';
import { ignoreFailure, PhxError } from '../../../../src/ts/errors.js';
import { hasReason } from '../../../../src/ts/protocol/queues/errors.js';
import type { VirtualStore } from '../../../support/virtual_store.js';
import type { Entry } from './census.js';
import { isTarget, JOBS, readyIn, type Scene } from './scene.js';
import type { Step } from './stepped_cluster.js';
import type { Disturbance, Trial } from './trial.js';

const ANYWHERE = ['request', 'reply', 'proposal', 'commit', 'read'] as const;
/** A master continues at once after a commit, so nothing that takes time can come between. */
const WHILE_WAITING = ['request', 'reply', 'proposal', 'read'] as const;
const ELECTION_MS = 300;

/** Fails the step. */
function failure(at: Step['kind'], code: ConstructorParameters<typeof PhxError>[0]): Disturbance {
  return { at: [at], is_recurring: true, strike: () => Promise.reject(new PhxError(code, 'the step is disturbed')) };
}

/** Delays the step beyond the time limit of any attempt but that of a change of the catalog. */
function delay(at: Step['kind']): Disturbance {
  return { at: [at], is_recurring: true, strike: (trial) => trial.meanwhile(sleep(trial.scene.clock, 3_500), 3_500) };
}

/** Leaves some stores without a master. `replace` runs before each has one again. */
function election(
  stores: 'this store' | 'all stores',
  duration_ms: number,
  replace: (store: VirtualStore, scene: Scene) => Promise<unknown> | undefined,
): Disturbance {
  const elect = async (store: VirtualStore, scene: Scene): Promise<void> => {
    if (store.log.mastership().role !== 'master') return;
    store.log.role = () => ({ role: 'unknown' });
    await Promise.all([replace(store, scene), sleep(scene.clock, duration_ms)]);
    store.log.role = () => ({ role: 'master' });
  };
  return {
    at: ANYWHERE,
    is_recurring: true,
    strike(trial, { store }) {
      for (const each of stores === 'all stores' ? trial.scene.cluster.stores : [store])
        void trial.meanwhile(elect(each, trial.scene));
    },
  };
}

/** Replaces the process of a store, once its last proposals have been applied. */
async function crash(store: VirtualStore, { cluster, clock }: Scene, has_checkpoint: boolean): Promise<void> {
  cluster.kill(store);
  await sleep(clock, 10);
  if (has_checkpoint) store.checkpoint();
  store.restart();
}

/** Replaces the objects of the state under a running process, as a checkpoint from a peer does. */
async function installCheckpoint(store: VirtualStore, { clock }: Scene): Promise<void> {
  await sleep(clock, 10);
  store.checkpoint();
  store.recover();
}

/** Changes the circumstances of a store for a while. */
function spell(duration_ms: number, during: Partial<VirtualStore>, after: Partial<VirtualStore>): Disturbance {
  return {
    at: ANYWHERE,
    strike(trial, { store }) {
      Object.assign(store, during);
      void trial.meanwhile(sleep(trial.scene.clock, duration_ms).then(() => Object.assign(store, after)));
    },
  };
}

/** Another client's action. The step waits for it, unless the action waits for the step. */
function action(
  act: (scene: Scene) => Promise<unknown>,
  effect: NonNullable<Disturbance['effect']> = () => ({}),
): Disturbance {
  return { at: WHILE_WAITING, effect, strike: (trial) => trial.meanwhile(act(trial.scene)) };
}

function settlement(state: Entry['state']): Disturbance {
  return action(
    (scene) => {
      const [{ leases }, receipts] = [scene.bystander, [scene.receipt]];
      return scene.settle(() =>
        state === 'dead'
          ? leases.nack('jobs', receipts, { dead: true, reason: 'declined' })
          : leases.ack('jobs', receipts),
      );
    },
    () => ({
      changes: (entry) =>
        isTarget(entry) && entry.state === 'in_flight' && entry.body === 'held 0 0' ? { ...entry, state } : undefined,
    }),
  );
}

function deletion(
  remove: (scene: Scene) => Promise<unknown>,
  isLost: (entry: Entry) => boolean,
  adds = (_: Scene): Entry[] => [],
): Disturbance {
  const act = (scene: Scene): Promise<unknown> => {
    scene.is_deleted = true;
    return remove(scene);
  };
  return action(act, (scene) => ({ changes: (entry) => (isLost(entry) ? [] : undefined), adds: adds(scene) }));
}

const newcomers = (scene: Scene) => scene.messages('new', [1]);
const arrivals = (scene: Scene) => readyIn('jobs', JOBS.groups, newcomers(scene));
const deleteQueue = (scene: Scene) => scene.insist((options) => scene.bystander.catalog.deleteQueue('jobs', options));

function repeat(trial: Trial, { repeat: deliver, method }: Step): Promise<unknown> {
  // A copy of a long poll or a lease would take messages for a worker that never learns of them.
  if (/^(Watch|Await|Subscribe|Lease)/.test(method) && trial.length > 0) return Promise.resolve();
  return deliver?.().catch(ignoreFailure) ?? Promise.resolve();
}

/** What can happen between two steps of an operation. */
export const DISTURBANCES = {
  'a request is lost': failure('request', 'RPC_IO'),
  'a reply is lost': failure('reply', 'RPC_IO'),
  'a request is late': delay('request'),
  'a reply is late': delay('reply'),
  'a request arrives twice': { at: ['request'], is_recurring: true, strike: (trial, step) => void repeat(trial, step) },
  'a request arrives again after the end': {
    at: ['request'],
    is_recurring: true,
    strike: (trial, step) => trial.afterwards.push(() => repeat(trial, step)),
  },
  'a second client repeats the change': {
    at: WHILE_WAITING,
    strike: (trial) => trial.is_counted && trial.meanwhile(trial.attempt(), 2),
  },
  'the log refuses a proposal': failure('proposal', 'PROPOSE_FAST_REJECT'),
  'a proposal times out, but is applied': failure('commit', 'PROPOSE_TIMEOUT'),
  'a read of the log fails': failure('read', 'CLOSED'),
  'the master crashes': election('this store', ELECTION_MS, (store, scene) => crash(store, scene, false)),
  'all masters restart from checkpoints': election('all stores', ELECTION_MS, (store, scene) =>
    crash(store, scene, true),
  ),
  'the master loses its lease, and regains it': election('this store', ELECTION_MS, () => undefined),
  'the master installs a checkpoint, and leads again': election('this store', ELECTION_MS, installCheckpoint),
  'a checkpoint truncates the log': {
    at: ANYWHERE,
    is_recurring: true,
    strike: (_trial, { store }) => store.checkpoint(),
  },
  'the store is down': spell(8_000, { is_reachable: false }, { is_reachable: true }),
  'the disk is full': spell(
    2_500,
    { reserve_bytes: 0, floors: { work: 0, carry: 0 } },
    { reserve_bytes: null, floors: null },
  ),
  'a message arrives': action(
    (scene) => scene.send('jobs', newcomers(scene), scene.bystander),
    (scene) => ({ adds: arrivals(scene) }),
  ),
  'a message dies': settlement('dead'),
  'a message is acknowledged': settlement('finished'),
  'the settings change': action((scene) =>
    scene.insist((options) => scene.bystander.catalog.updateQueue('jobs', { backoff_min_ms: 77 }, options)),
  ),
  'the queue moves': action((scene) =>
    scene
      .insist((options) => scene.bystander.moves.start({ queue: 'jobs', stores: [1] }, options))
      .catch((error: unknown) => hasReason(error, 'queue_in_use') || Promise.reject(error)),
  ),
  'the group is deleted': deletion(
    (scene) => scene.insist((options) => scene.bystander.catalog.deleteGroup('jobs', 'default', options)),
    isTarget,
  ),
  'the queue is deleted': deletion(deleteQueue, ({ queue }) => queue === 'jobs'),
  'the queue is deleted and created again': deletion(
    async (scene) => {
      await deleteQueue(scene);
      await scene.insist((options) => scene.bystander.catalog.createQueue('jobs', JOBS, options));
      await scene.send('jobs', newcomers(scene), scene.bystander);
    },
    ({ queue }) => queue === 'jobs',
    arrivals,
  ),
} satisfies Record<string, Disturbance>;
