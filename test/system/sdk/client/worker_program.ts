/** A worker as an application would write it. Arguments: the URL, the queue, and a file to which it appends its steps. */
import { appendFileSync } from 'node:fs';
import { setTimeout as delay } from 'node:timers/promises';
import { connect } from '../../../../src/ts/client.js';

/** The body of a message. */
export interface Job {
  readonly n: number;
  readonly work_ms: number;
  readonly is_fatal?: boolean;
}

const [url = '', name = '', journal = ''] = process.argv.slice(2);
const client = await connect(url, { timeoutMs: 0 });
client.queue<Job>(name).work(
  async ({ body }) => {
    appendFileSync(journal, `start ${body.n} ${process.pid}\n`);
    await delay(body.work_ms);
    if (body.is_fatal) process.kill(process.pid, 'SIGKILL');
    appendFileSync(journal, `end ${body.n} ${process.pid}\n`);
  },
  { concurrency: 10 },
);
process.once('SIGTERM', () => void client.close());
// The test's end closes this pipe, so that no worker outlives it.
process.stdin.on('end', () => process.exit(1)).resume();
process.stdin.unref();
