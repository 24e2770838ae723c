/** The Go client as a sender and a worker. Its program is in ../../go/campaign. */
import { buildGo } from '../../../../harness/go.js';
import { Run } from '../../../support/processes.js';
import type { Random } from '../../../support/random.js';
import { Ledger, type Send } from '../ledger.js';
import { assertCounts, type Context, createQueue, environmentOf, PATIENT, type Workload } from '../workload.js';

const KEYS = ['a', 'b', 'c', 'd', 'e', 'f'];
const CYCLE_SENDS = 60;

/**
 * Each parcel is stored once without a deduplication id, handled in the order of its key, and followed by one label.
 * A send that the client reports as refused is never delivered.
 */
export async function parcels(context: Context): Promise<Workload> {
  const { urls, credentials, deliveries, random } = context;
  const open = await createQueue(context, 'parcels', { partitions: 3 });
  const openLabels = await createQueue(context, 'labels', { partitions: 2 });
  const ledger = new Ledger(deliveries, ['parcels/default', 'labels/default'], { orders_unknown: true });
  const env = environmentOf(credentials);
  const sender = new Run(await buildGo('test/system/go/campaign'), ['send', urls.join()], { env, input: null });
  await sender.prints('ready', 'stderr');
  return {
    rest_ms: 50,
    async cycle(id) {
      const planned = Array.from({ length: CYCLE_SENDS }, (_, at) => plan(`${id}/${at}`, random));
      sender.child.stdin.write(`${JSON.stringify(planned)}\n`);
      await sender.prints('\n');
      const sends: Send[] = JSON.parse(sender.stdout);
      sender.bytes = Buffer.alloc(0);
      for (const { outcome } of sends) context.count(`Go sends ${outcome}`);
      await ledger.expect(sends);
    },
    async stop() {
      sender.child.stdin.end();
      await sender.succeeded();
    },
    async check() {
      const { sent } = await open().info();
      ledger.check(sent);
      for (const queue of [open(), openLabels()]) await assertCounts(queue, { sent });
    },
  };
}

/** Some callers give up while their send waits or is in flight, and some first attempts fail. */
function plan(token: string, random: Random): object {
  return {
    token,
    key: random.pick(KEYS),
    timeout_ms: random.chance(0.1) ? random.pick([1, 10, 100, 1_000]) : PATIENT.timeoutMs,
    failure: random.chance(0.03) ? random.pick(['error', 'panic']) : 'none',
  };
}
