/** Typed bodies as a shop sends them. */
import { randomUUID } from 'node:crypto';
import test from 'ava';
import { z } from 'zod';
import { nodeInProcess } from '../../../support/node.js';
import { gate, newName, open, SETTINGS } from '../fixture.js';

const url = await nodeInProcess();
const Order = z.object({
  placedAt: z.coerce.date().default(() => new Date()),
  note: z.string().optional(),
  lines: z.array(z.object({ id: z.uuid().default(() => randomUUID()), sku: z.string() })),
});

test('a retry gets the same order, with an id for each line', async (t) => {
  const orders = await (await open(t, url)).createQueue(newName(), { ...SETTINGS, schema: Order });
  await orders.send({ lines: [{ sku: 'tea' }, { sku: 'cup' }] });
  const seen: z.output<typeof Order>[] = [];
  const retried = gate();
  orders.work(({ body }) => {
    if (seen.push(body) === 1) throw new Error('the bank is down');
    retried.open();
  });
  await retried.opened;
  t.deepEqual(seen[1], seen[0]);
  t.is(new Set(seen[0]?.lines.map(({ id }) => id)).size, 2);
});
