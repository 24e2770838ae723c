/** The program of an `Application`. It gets its task from its parent, and ends with the parent. */
import { setTimeout as delay, setImmediate as nextTurn } from 'node:timers/promises';
import { type Client, type ConnectOptions, connect, type Message, textCodec } from '../../src/ts/client.js';
import { SILENT_LOGGER } from '../../src/ts/common/diagnostics/logger.js';
import type { Access, Notice, Task, WorkerPlan } from './application.js';
import { failureOf, type SendOutcome } from './flow.js';

const CONNECT_ATTEMPTS_MAX = 20;
const SENDERS_AT_ONCE = 16;

const clients: Client[] = [];
let notices: Notice[] = [];
let written: Promise<unknown> = Promise.resolve();

/** Resolves once the notice is in the pipe, so that no kill can hide a message that was acknowledged. */
function tell(notice: Notice): Promise<unknown> {
  if (notices.push(notice) === 1) written = nextTurn().then(flush);
  return written;
}

function flush(): Promise<unknown> {
  const batch = notices;
  notices = [];
  return new Promise((resolve) => process.send?.(batch, undefined, undefined, resolve));
}

function open({ urls, apiKey, ca }: Access, index: number, transport: ConnectOptions['transport']): Promise<Client> {
  // The clients spread over the nodes, as they do behind a load balancer.
  const first = index % urls.length;
  return connect([...urls.slice(first), ...urls.slice(0, first)], {
    apiKey,
    tls: { ca },
    transport,
    logger: SILENT_LOGGER,
  });
}

async function handle({ queue, job_ms = 0, hangs, poison }: WorkerPlan, { body, id }: Message<string>): Promise<void> {
  const number = Number.parseInt(body, 10);
  if (hangs) await new Promise(() => void tell({ kind: 'holding' }));
  if (number === poison) await delay(job_ms / 2).then(() => process.kill(process.pid, 'SIGKILL'));
  if (job_ms > 0) await delay(job_ms);
  await tell({ kind: 'handled', queue, number, id });
}

async function startWorkers(access: Access, index: number, plans: readonly WorkerPlan[], attempt = 1): Promise<void> {
  let client: Client;
  try {
    client = await open(access, index, 'auto');
  } catch (error) {
    if (attempt === CONNECT_ATTEMPTS_MAX) throw error;
    await Promise.all([tell({ kind: 'failed_connects' }), delay(1_000)]);
    return startWorkers(access, index, plans, attempt + 1);
  }
  clients.push(client);
  for (const plan of plans) {
    client
      .queue<string>(plan.queue, { codec: textCodec })
      .work((message) => handle(plan, message), { concurrency: plan.concurrency });
  }
}

async function sendOnce(access: Access, queue: string, number: number): Promise<SendOutcome> {
  const client = await open(access, number, 'http');
  const { id } = await client
    .queue<string>(queue, { codec: textCodec })
    .send(String(number))
    .finally(() => client.close());
  return { id };
}

async function run(access: Access, task: Task): Promise<void> {
  if ('workers' in task) {
    await Promise.all(
      Array.from({ length: task.clients ?? 1 }, (_, index) => startWorkers(access, index, task.workers)),
    );
  } else {
    const { queue, senders } = task;
    const sendFrom = async (first: number): Promise<void> => {
      for (let number = first; number < senders; number += SENDERS_AT_ONCE) {
        await tell({ kind: 'sent', queue, number, outcome: await sendOnce(access, queue, number).catch(failureOf) });
      }
    };
    await Promise.all(Array.from({ length: SENDERS_AT_ONCE }, (_, first) => sendFrom(first)));
  }
  await tell({ kind: 'ready' });
}

process.on(
  'SIGTERM',
  () => void Promise.all(clients.map((client) => client.close({ timeoutMs: 5_000 }))).then(() => process.exit()),
);
process.on('disconnect', () => process.exit());
process.on('message', ({ access, task }: { access: Access; task: Task }) => void run(access, task));
