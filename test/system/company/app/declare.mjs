// A step of each deployment, with the admin key: declares the queues and the schedule.
import { connectToCluster } from './services.mjs';

// The guides of 0.8.0 ask for `strict` and `missed`. Both are defaults since then.
const client = await connectToCluster({ strict: true });
for (const name of ['orders', 'ledger', 'mails', 'invoices']) await client.createQueue(name);
const runs = await client.createQueue('billing-runs');
const { nextRuns } = await runs.schedule('monthly', { cron: process.env.BILLING_CRON, missed: 'all', body: null });
console.log(nextRuns[0].toISOString());
await client.close();
