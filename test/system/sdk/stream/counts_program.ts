/** The client of counts.test.ts. It runs each phase that its parent names, and answers with what the phase has created. */
import { connect } from '../../../../src/ts/client.js';
import { countCreations, MESSAGES } from './creations.js';

const [url = '', apiKey] = process.argv.slice(2);
const client = await connect(url, { apiKey, transport: 'stream', failoverMs: 60_000 });
const queue = await client.createQueue<number>('counted', { leaseMs: 3_600_000 });
const headers = {
  traceparent: '00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01',
  source: 'shop',
  kind: 'order',
};
let onHandled = (_body: number): void => undefined;
const handled = (last: number) =>
  new Promise<void>((resolve) => (onHandled = (body) => void (body === last && resolve())));
const handler = async ({ body }: { body: number }) => onHandled(body);

const phases: Record<string, () => Promise<unknown>> = {
  async send() {
    for (let body = 0; body < MESSAGES; body += 1) await queue.send(body, { headers });
  },
  drain() {
    queue.work(handler);
    return handled(MESSAGES - 1);
  },
  async cycle() {
    for (let body = 0; body < MESSAGES; body += 1) {
      const arrival = handled(body);
      await queue.send(body, { headers });
      await arrival;
    }
  },
};

// This opens the stream and the handle.
await queue.send(-1);
await (await queue.receive())[0]?.ack();
process.on('message', async (phase: string) => process.send?.(await countCreations(async () => phases[phase]?.())));
process.on('disconnect', () => process.exit(0)).send?.('ready');
