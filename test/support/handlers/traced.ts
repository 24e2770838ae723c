/** A handler that records its start and end in `runs.log`. An item is "KEY NUMBER MS", and takes MS milliseconds. */
import { appendFileSync } from 'node:fs';
import { setTimeout as delay } from 'node:timers/promises';
import type { Handler } from '../../../src/ts/consumer/handler.js';

const handler: Handler = async ({ buffer }) => {
  const [key, number, work_ms] = Buffer.from(buffer).toString().split(' ');
  const record = (event: string): void =>
    appendFileSync('runs.log', `${event} ${key} ${number} ${process.ppid} ${process.pid}\n`);
  record('start');
  await delay(Number(work_ms));
  record('end');
  return 'OK';
};

export default handler;
