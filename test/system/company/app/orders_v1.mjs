// The worker for orders, with a new step that reserves the goods.
import { callProvider, connectToCluster } from './services.mjs';

async function fulfil({ body: { id, cents }, step }) {
  await step.run('charge', ({ idempotencyKey }) => callProvider('charge', { subject: id, cents }, idempotencyKey), {
    undo: ({ actionKey, idempotencyKey }) => callProvider('refund', { actionKey }, idempotencyKey),
  });
  if (step.version >= 1) {
    await step.run('reserve', ({ idempotencyKey }) => callProvider('reserve', { subject: id }, idempotencyKey), {
      undo: ({ actionKey, idempotencyKey }) => callProvider('release', { actionKey }, idempotencyKey),
    });
  }
  await step.run('receipt', ({ idempotencyKey }) => callProvider('mail', { subject: id }, idempotencyKey));
  await step.waitFor('packed');
  await step.run('ship', ({ idempotencyKey }) => callProvider('ship', { subject: id }, idempotencyKey), {
    final: true,
  });
}

const client = await connectToCluster();
client.queue('orders').work(fulfil, { concurrency: 10, version: 1 });
console.log('started');
