/** Prints the resident MiB of a worker's process, before and after a block. The arguments are a URL and `leaseThread`. */
import { setTimeout as sleep } from 'node:timers/promises';
import { connect } from '../../src/ts/client.js';

const LEASE_MS = 4_000;
const [url = '', thread] = process.argv.slice(2);
const residentMib = (): number => process.memoryUsage.rss() / 2 ** 20;

const client = await connect(url);
const queue = await client.createQueue<number>('blocks', { leaseMs: LEASE_MS });
queue.work(
  ({ body: idle_mib }) => {
    Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, LEASE_MS / 2);
    console.log(JSON.stringify({ idle_mib, blocked_mib: residentMib() }));
    void client.close();
  },
  { leaseThread: thread === 'true' },
);
await sleep(1_500);
await queue.send(residentMib());
