/** The operations on dead letters, also through a chain of dead-letter queues. */

import {
  type DeadLetterRemoval,
  removeDeadLetters,
} from '../../../../../src/ts/store_client/queues/admin/dead_letter_removal.js';
import type { CallOptions } from '../../../../../src/ts/store_client/queues/connection/connection.js';
import { receiptsOf } from '../../fixture.js';
import type { Entry } from '../census.js';
import { isTarget, type Scene } from '../scene.js';
import type { Operation } from '../trial.js';

const isDead = (entry: Entry): boolean => isTarget(entry) && entry.state === 'dead';
const readyAt = (queue: string, { body }: Entry): Entry => ({ queue, group: 'default', state: 'ready', body });
const forward = (entry: Entry): Entry | undefined => (isDead(entry) ? readyAt('parked', entry) : undefined);
const bringBack = (entry: Entry): Entry | undefined => (entry.queue === 'jobs' ? undefined : readyAt('jobs', entry));

/** Redrives or drops the dead letters whose bodies match `selected`. */
function removal(request: (scene: Scene) => DeadLetterRemoval, selected = /./): Operation {
  return (scene) => ({
    run: (options) => removeDeadLetters(scene.client, 'jobs', request(scene), options),
    changes(entry) {
      if (!isDead(entry) || !selected.test(entry.body)) return undefined;
      return { ...entry, state: request(scene).action === 'redrive' ? 'ready' : 'finished' };
    },
    is_counted: true,
    spares_later: true,
  });
}

/** Creates the chain "parked", "buried". */
async function createChain({ client: { catalog } }: Scene): Promise<void> {
  await catalog.createQueue('buried', { stores: [3] });
  await catalog.createQueue('parked', { stores: [1], dead_letter_queue: 'buried' });
}

function startForwarding({ client }: Scene, options?: CallOptions): Promise<unknown> {
  return client.catalog.updateQueue('jobs', { dead_letter_queue: 'parked' }, options);
}

/** Rejects the dead letters of "jobs" as they arrive in "parked", until all are in "buried". */
function bury(scene: Scene): Promise<void> {
  const isDone = (): boolean => !scene.census().some((entry) => isDead(entry) || entry.queue === 'parked');
  return scene.work('parked', isDone, (messages) =>
    scene.settle(() => scene.client.leases.nack('parked', receiptsOf(messages), { dead: true })),
  );
}

function redrive({ client }: Scene, queue: string, options: CallOptions): Promise<number> {
  return removeDeadLetters(client, queue, { action: 'redrive' }, options);
}

export const DEAD_LETTER_OPERATIONS = {
  'a redrive of all dead letters': removal(() => ({ action: 'redrive' })),
  'a drop of all dead letters': removal(() => ({ action: 'drop', group: 'default' })),
  'a redrive by the error': removal(() => ({ action: 'redrive', group: 'default', reason: 'decl' }), /^held|[1-4]$/),
  'a drop by the ids and the error': removal(
    ({ ids }) => ({
      action: 'drop',
      reason: 'decl',
      ids: [...ids].flatMap(([body, id]) => (/^dead 0 [014]/.test(body) ? id : [])),
    }),
    /^dead 0 [14]/,
  ),
  'the forwarding of dead letters through a chain': async (scene) => {
    await createChain(scene);
    return {
      run: (options) => startForwarding(scene, options).then(() => bury(scene)),
      changes: (entry) => (isDead(entry) || entry.queue === 'parked' ? readyAt('buried', entry) : undefined),
      background: forward,
      is_background: true,
    };
  },
  'a redrive from a dead-letter queue': async (scene) => {
    await createChain(scene);
    await startForwarding(scene);
    await scene.until(() => !scene.census().some(isDead));
    return {
      run: (options) => redrive(scene, 'jobs', options),
      changes: bringBack,
      background: forward,
      is_counted: true,
      spares_later: true,
    };
  },
  'two redrives back through a chain': async (scene) => {
    await createChain(scene);
    await startForwarding(scene);
    await bury(scene);
    return {
      async run() {
        for (const queue of ['parked', 'jobs']) await scene.insist((options) => redrive(scene, queue, options));
      },
      changes: bringBack,
      // A deletion of "jobs" leaves the messages where the first redrive has put them.
      background: (entry) => (entry.queue === 'buried' ? readyAt('parked', entry) : forward(entry)),
    };
  },
} satisfies Record<string, Operation>;
