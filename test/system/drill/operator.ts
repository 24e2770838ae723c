/** What the operator does on an ordinary day, with public calls alone. To add an action, add a row to `ACTIONS`. */
import { PhxQueueError } from '../../../src/ts/client.js';
import type { Random } from '../../support/random.js';
import type { Customer } from './customer.js';
import { type Phase, RUNNING } from './phases.js';
import { REPAIRABLE_QUEUES } from './queues.js';
import { LANGUAGES, type Language } from './services/service.js';
import type { Shop } from './shop.js';

/** What an action works with. */
export interface Operator {
  readonly shop: Shop;
  readonly random: Random;
  /** Adds a line to the timeline that a failing drill prints. */
  note(text: string): void;
  newCustomer(name: string): Customer;
}

/** An action of the operator. */
export interface Action {
  readonly phases: readonly Phase[];
  /** The probability of the action in each of those phases. */
  readonly chance: number;
  run(operator: Operator): Promise<void>;
}

/** The actions, by their descriptions. */
export const ACTIONS: Readonly<Record<string, Action>> = {
  'repairs the providers, and redrives': { phases: RUNNING, chance: 0.4, run: ({ shop }) => redrive(shop) },
  'replays the orders': {
    phases: RUNNING,
    chance: 0.35,
    run: (operator) => replay(operator, operator.random.chance(0.7) ? 'parcels' : 'credits'),
  },
  'replays a queue': {
    phases: RUNNING,
    chance: 0.35,
    run: (operator) => replay(operator, operator.random.pick(REPAIRABLE_QUEUES)),
  },
  'restarts a program': { phases: [...RUNNING, 'held'], chance: 0.25, run: restartProgram },
  'kills a program between a charge and its record': { phases: RUNNING, chance: 0.08, run: killProgram },
  'tries to delete and purge the protected queue': { phases: [...RUNNING, 'held'], chance: 0.15, run: tryToDestroy },
};

/** Ends the failures of the providers, and redrives all dead letters. It drops those of `history_lost`, as their reason advises. */
export async function redrive(shop: Shop): Promise<void> {
  shop.providers.repairAll('acts but reports a failure');
  const redriveQueue = async (name: string): Promise<void> => {
    await shop.client.queue(name).redriveDeadLetters({ all: true });
    await shop.client.queue(name).dropDeadLetters({ reason: 'history_lost' });
  };
  await Promise.all(REPAIRABLE_QUEUES.map(redriveQueue));
}

async function replay({ shop, note }: Operator, queue: string): Promise<void> {
  note(`${await shop.client.queue(queue).group().replay(new Date(0))} messages of ${queue}`);
}

async function restartProgram({ shop, random, note }: Operator): Promise<void> {
  const language = random.pick(LANGUAGES);
  note(language);
  await shop.site.services[language].ask({ do: 'close' });
  await shop.startProgram(language);
}

/** The program in Node.js takes its relay with it. */
async function killProgram({ shop, note, newCustomer }: Operator): Promise<void> {
  const customer = newCustomer('interrupted');
  await customer.place({ trouble: ['charge', 'acts but never answers'] });
  const language = (await customer.untilCalled('charge')).caller as Language;
  customer.repair('charge');
  note(language);
  await shop.site.services[language].kill();
  await shop.startProgram(language);
}

async function tryToDestroy({ shop }: Operator): Promise<void> {
  const queue = shop.client.queue('parcels');
  for (const destroy of [() => queue.group().purge(), () => queue.group().delete(), () => queue.delete()]) {
    const outcome: unknown = await destroy().catch((error: unknown) => error);
    if (outcome instanceof PhxQueueError && outcome.code === 'queue_protected') continue;
    throw new Error(`the cluster has not answered queue_protected, but ${outcome}`);
  }
}
