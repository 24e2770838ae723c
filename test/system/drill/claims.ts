/** The stages of the stories in which a claim goes wrong, and the operator's repair of a half-finished claim. */
import type { ListedMessage } from '../../../src/ts/client.js';
import { assert } from '../../../src/ts/errors.js';
import { until } from '../../support/waiting.js';
import type { Customer } from './customer.js';
import { type CommitTrouble, disturbCommit } from './database.js';
import type { Order } from './services/commands.js';
import { inTransaction } from './services/node_handlers.js';
import type { Shop } from './shop.js';

/** The shop's claims: one in a step, and one in a plain job. `effect` is the first of the two writes of each. */
const CLAIMS = [
  { queue: 'parcels', effect: 'booking', product: 'parcel' },
  { queue: 'receipts', effect: 'points', product: 'credit' },
] as const;

type Claim = (typeof CLAIMS)[number];

/** The statements of "A half-finished claim" in docs/reference/postgres.md. */
const LIST_CLAIMS =
  "select message_id, group_name from phxqueue.inbox where queue = $1 and ack ->> 'unfinished' = 'true'";
const DELETE_CLAIM = 'delete from phxqueue.inbox where queue = $1 and group_name = $2 and message_id = $3';

/** Places an order, and disturbs the commit of one of its claims. */
export function orderWithTroubledCommit(customer: Customer, trouble: CommitTrouble): Promise<void> {
  const { effect, product } = customer.random.pick(CLAIMS);
  const entry = { effect, subject: customer.next_order_id };
  return disturbCommit(customer.shop.site.pool, entry, trouble, () => customer.place({ product }));
}

/** Places an order during a faulty deployment, which lasts until the work of a claim has committed its first write. */
export async function orderDuringFaultyDeployment(customer: Customer): Promise<void> {
  const { shop, random, next_order_id: subject } = customer;
  const { effect, product } = random.pick(CLAIMS);
  await shop.deploy({ effect, subject });
  await customer.place({ product });
  await until(`the work has committed ${effect} for ${subject}`, async () =>
    (await shop.ledger()).some((entry) => entry.effect === effect && entry.subject === subject),
  );
  await shop.deploy();
}

/** Repairs all half-finished claims as the manual says. The operator learns each order from its dead letter. */
export async function repairClaims(shop: Shop): Promise<void> {
  for (const claim of CLAIMS) {
    const { rows } = await shop.site.pool.query(LIST_CLAIMS, [claim.queue]);
    for (const { group_name, message_id } of rows) await repairClaim(shop, claim, group_name, message_id);
  }
}

async function repairClaim({ client, site }: Shop, claim: Claim, group: string, row_id: string): Promise<void> {
  const queue = client.queue<Order>(claim.queue);
  const findLetter = async (): Promise<ListedMessage<Order> | undefined> =>
    (await queue.deadLetters({ group, reason: row_id }).next()).value ?? undefined;
  await until(`a dead letter names the claim ${row_id}`, async () => (await findLetter()) !== undefined);
  const letter = await findLetter();
  assert(letter !== undefined, 'a dead letter stays until the operator acts');
  await inTransaction(site.pool, async (tx) => {
    await tx.query('delete from effects where effect = $1 and subject = $2', [claim.effect, letter.body.id]);
    await tx.query(DELETE_CLAIM, [claim.queue, group, row_id]);
  });
  await queue.redriveDeadLetters({ ids: [letter.id] });
}
