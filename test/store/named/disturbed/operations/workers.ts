/** The operations in which workers and waiting callers take part. */
import { sleep } from '../../../../../src/ts/common/time/environment.js';
import { hasReason } from '../../../../../src/ts/protocol/queues/errors.js';
import type { ReceiveOptions } from '../../../../../src/ts/store_client/queues/receiving/receive_options.js';
import type { ReceivedMessage } from '../../../../../src/ts/store_client/queues/receiving/received_messages.js';
import { receiptsOf } from '../../fixture.js';
import type { Entry } from '../census.js';
import { HOUR_MS, isTarget, kindOf, readyIn, type Scene } from '../scene.js';
import { WAITS_MAX } from '../stepped_cluster.js';
import type { Operation } from '../trial.js';

const consume = (entry: Entry): Entry | undefined =>
  isTarget(entry) && entry.state === 'ready' ? { ...entry, state: 'finished' } : undefined;

function ack(scene: Scene, messages: readonly ReceivedMessage[], queue = 'jobs'): Promise<void> {
  const results = messages.map(({ body }) => body);
  return scene.settle(() => scene.client.leases.ack(queue, receiptsOf(messages), { results }));
}

/** Acknowledges the messages of "jobs" until none of a kind is left. */
function drain(scene: Scene, kind = 'ready'): Promise<void> {
  return scene.work(
    'jobs',
    () => !scene.hasOpen('jobs', kind),
    (messages) => ack(scene, messages),
  );
}

/** Starts a workflow in a new queue. Resolves to its lease. */
async function beginParent(scene: Scene): Promise<ReceivedMessage> {
  await scene.client.catalog.createQueue('orders', { stores: [1], lease_ms: HOUR_MS });
  await scene.send('orders', scene.messages('parent', [1]));
  return (await scene.take('orders', 1))[0] as ReceivedMessage;
}

async function spawnAndWait(scene: Scene, { receipt }: ReceivedMessage): Promise<void> {
  const { workflows } = scene.client;
  const messages = scene.messages('child', [4, 1]);
  await scene.insist(() =>
    workflows.spawn('orders', { receipt, name: 'parts', queue: 'jobs', messages, shares_details: true }),
  );
  await scene.insist(() => workflows.suspend('orders', { receipt, name: 'all', for: 'children' }));
}

/** Three waiting workers get a message each, and then vanish. `expected` has the attempts that the messages use up. */
function expiry(confirms: boolean, expected: string): Operation {
  return async (scene) => {
    const { client, clock } = scene;
    await client.catalog.createQueue('mail', { stores: [2], lease_ms: 600 });
    const messages = scene.messages('letter', [3]);
    const onLeases: ReceiveOptions['onLeases'] = ({ confirm }) => confirms && confirm?.();
    const receive = () => scene.insist(() => client.receive('mail', { wait_ms: 30_000, onLeases }));
    let attempts: number[] = [];
    return {
      async run() {
        await Promise.all([...messages.map(receive), sleep(clock, 10).then(() => scene.send('mail', messages))]);
        await sleep(clock, 600);
        await scene.until(() => scene.census().every(({ queue, state }) => queue !== 'mail' || state === 'ready'));
        const statuses = await Promise.all(
          messages.map(({ body }) => scene.insist(() => client.status.find('mail', scene.ids.get(String(body)) ?? ''))),
        );
        attempts = statuses.map(({ groups }) => groups[0]?.attempts ?? -1).sort();
      },
      adds: readyIn('mail', ['default'], messages),
      is_background: true,
      problems: ({ strikes }) => [strikes === 0 && String(attempts) !== expected && `the attempts are ${attempts}`],
      waits_ms: 600,
    };
  };
}

export const WORKER_OPERATIONS = {
  'acks that send messages': async (scene) => {
    await scene.client.catalog.createQueue('mail', { stores: [1] });
    const ackWithSends = (messages: ReceivedMessage[]): Promise<void> => {
      const sends = messages.map(({ body, tenant }) => [{ queue: 'mail', message: { body, tenant } }]);
      return scene.settle(() => scene.client.leases.ack('jobs', receiptsOf(messages), { sends }));
    };
    return {
      run: () => scene.work('jobs', () => !scene.hasOpen('jobs', 'ready'), ackWithSends),
      changes: (entry) => consume(entry) && { ...entry, queue: 'mail' },
      is_background: true,
    };
  },
  'deliveries under rate_per_s': async (scene) => {
    await scene.client.catalog.updateQueue('jobs', { rate_per_s: 2 });
    const began_ms = scene.clock.monotonic_ms();
    let elapsed_ms = 0;
    return {
      async run() {
        await drain(scene);
        elapsed_ms = scene.clock.monotonic_ms() - began_ms;
      },
      changes: consume,
      // The bucket holds the tokens of one second.
      problems: () => [elapsed_ms < 1_500 && `5 deliveries have taken ${elapsed_ms} ms`],
      waits_ms: 2_500,
    };
  },
  'the balancing of concurrency': async (scene) => {
    const { client, cluster } = scene;
    await client.catalog.putGroup('jobs', 'default', { concurrency: 8 });
    await scene.send('jobs', scene.messages('more', [4]));
    const inFlight = (body = /./): number =>
      scene.census().filter((entry) => isTarget(entry) && entry.state === 'in_flight' && body.test(entry.body)).length;
    let most = 0;
    const held: ReceivedMessage[] = [];
    const hold = async (messages: ReceivedMessage[]): Promise<void> => {
      held.push(...messages);
      most = Math.max(most, inFlight());
    };
    const shares = () =>
      cluster.stores.flatMap(({ state }) => Array.from(state.values(), (partition) => partition.shareOf(1)));
    return {
      async run() {
        await scene.work('jobs', () => scene.is_deleted || inFlight(/ 0 /) >= 6, hold);
        await ack(scene, held);
        for (const kind of ['ready', 'more']) await drain(scene, kind);
        await scene.until(() => String(shares()) === '4,4');
      },
      changes: consume,
      problems: () => [most > 8 && `${most} messages were in flight`],
      waits_ms: 1_000,
    };
  },
  'more waits for outcomes than a master holds': (scene) => {
    const { client, ids } = scene;
    const bodies = Array.from({ length: 2 * WAITS_MAX }, (_, at) => `ready 0 ${at % 4}`);
    const awaitResult = async (body: string): Promise<string> => {
      const { groups } = await scene.insist(() =>
        client.status.awaitOutcome('jobs', ids.get(body) ?? '', { group: 'default', wait_ms: 60_000 }),
      );
      const details = groups.find(({ group }) => group === 'default')?.details;
      // A full disk stores no result.
      return details?.outcome === 'acknowledged' ? String(Buffer.from(details.result)) || body : 'no outcome';
    };
    let results: string[] = [];
    return {
      async run() {
        [results] = await Promise.all([
          Promise.all(bodies.map(awaitResult)),
          sleep(scene.clock, 20).then(() => drain(scene)),
        ]);
      },
      changes: consume,
      problems: () => [String(results) !== String(bodies) && `the results are ${results}`],
    };
  },
  'more watches of leases than a master holds': async (scene) => {
    const { client } = scene;
    const leased = await scene.take('jobs', 5);
    const stopOnAbort = async (lease: ReceivedMessage): Promise<void> => {
      const { signal } = new AbortController();
      const watch = () => client.watchLeases('jobs', [lease.receipt], signal);
      let notices = 0;
      while (notices === 0 && !scene.is_deleted) notices = Object.values(await scene.insist(watch)).flat().length;
      await scene.settle(() => client.leases.nack('jobs', [lease.receipt]));
    };
    const abortAll = async (): Promise<void> => {
      await sleep(scene.clock, 10);
      for (const { id } of leased)
        await scene.insist((options) => client.status.abort('jobs', id, { group: 'default' }, options));
    };
    return {
      run: () => Promise.all([abortAll(), ...leased.map(stopOnAbort)]),
      changes: (entry) => (isTarget(entry) && kindOf(entry) === 'ready' ? { ...entry, state: 'finished' } : undefined),
    };
  },
  'the expiry of confirmed leases': expiry(true, '1,1,1'),
  // The master keeps track of two unconfirmed leases, and the third counts as confirmed.
  'the expiry of leases whose confirmations are lost': expiry(false, '0,0,1'),
  'a spawn and its join': async (scene) => {
    const { client } = scene;
    const parent = await beginParent(scene);
    const isAwake = (): boolean =>
      scene.census().some(({ queue, group, state }) => queue === 'orders' && group && state !== 'delayed');
    let results: string[] = [];
    return {
      async run() {
        await spawnAndWait(scene, parent);
        await scene
          .work('jobs', isAwake, (messages) => ack(scene, messages))
          .catch((error: unknown) => {
            if (!hasReason(error, 'queue_not_found', 'group_not_found')) throw error;
          });
        // The join also ends if the children are lost.
        while (!isAwake() && !scene.is_over) await sleep(scene.clock, 1_000);
        results = [];
        let from = 0;
        do {
          const page = await scene.insist(() => client.workflows.listChildren('orders', parent.id, { from }));
          results.push(...page.children.map(({ index, outcome }) => `${index} ${outcome}`));
          from = page.next;
        } while (from !== 0);
      },
      changes: (entry) => (entry.queue === 'orders' ? { ...entry, state: 'ready' } : consume(entry)),
      adds: readyIn('jobs', ['audit'], scene.messages('child', [4, 1])),
      // A child may end before the parent's partition has removed its waiting send.
      is_background: true,
      problems: () => [
        String(results) !== String([0, 1, 2, 3, 4].map((at) => `${at} acknowledged`)) && `the children are ${results}`,
      ],
    };
  },
  'the abort of a parent': async (scene) => {
    const parent = await beginParent(scene);
    await spawnAndWait(scene, parent);
    await scene.until(() => !scene.census().some(({ state }) => state === 'sending'));
    return {
      run: (options) => scene.client.status.abort('orders', parent.id, {}, options),
      changes: (entry) =>
        entry.queue === 'orders' || (isTarget(entry) && kindOf(entry) === 'child')
          ? { ...entry, state: 'finished' }
          : undefined,
      is_background: true,
      waits_ms: 1_000,
    };
  },
} satisfies Record<string, Operation>;
