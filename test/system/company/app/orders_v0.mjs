// The worker for orders, as first deployed.
import { callProvider, connectToCluster } from './services.mjs';

async function fulfil({ body: { id, cents }, step }) {
  await step.run('charge', ({ idempotencyKey }) => callProvider('charge', { subject: id, cents }, idempotencyKey), {
    undo: ({ actionKey, idempotencyKey }) => callProvider('refund', { actionKey }, idempotencyKey),
  });
  await step.run('receipt', ({ idempotencyKey }) => callProvider('mail', { subject: id }, idempotencyKey));
  await step.waitFor('packed');
  await step.run('ship', ({ idempotencyKey }) => callProvider('ship', { subject: id }, idempotencyKey), {
    final: true,
  });
}

const client = await connectToCluster();
client.queue('orders').work(fulfil, { concurrency: 10 });
console.log('started');
