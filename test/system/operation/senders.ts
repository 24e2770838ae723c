/** Gives every way of sending the same form, and generates load with it. */
import { resolve } from 'node:path';
import { createInterface } from 'node:readline';
import { setTimeout as delay } from 'node:timers/promises';
import type { ExecutionContext } from 'ava';
import { PYTHON } from '../../../harness/python.js';
import {
  type CreateQueueOptions,
  connect,
  EnqueueError,
  PhxQueueError,
  Producer,
  type Queue,
} from '../../../src/ts/index.js';
import { Run } from '../../support/processes.js';
import { TEST_TIMEOUT_MS, until } from '../../support/waiting.js';
import { endProcess, type FileDeployment } from './deployment.js';
import { range } from './numbers.js';

/** The named queue of each test. */
export const QUEUE = 'jobs';
/** The outcome of a send that has succeeded. */
export const CONFIRMED = 'confirmed';
/** Begins the outcome of a send that has failed, but may be stored. */
export const UNKNOWN = 'unknown outcome';

/** Sends one message, and resolves to `CONFIRMED` or to the code of its failure. */
export type Sender = (body: string) => Promise<string>;

/** A finished send. */
export interface Send {
  readonly body: string;
  readonly outcome: string;
  readonly ended_ms: number;
  readonly took_ms: number;
}

/** Returns the outcome of a failed send. */
export function failure(code: string, is_unknown: boolean): string {
  return is_unknown ? `${UNKNOWN}: ${code}` : code;
}

/** Connects a new Node.js client, and creates the queue if it is missing, as an application does at its start. */
export async function openQueue(
  t: ExecutionContext,
  urls: readonly string[],
  settings: CreateQueueOptions = {},
): Promise<Queue<string>> {
  const client = await connect(urls);
  t.teardown(() => client.close({ timeoutMs: 0 }));
  return client.createQueue<string>(QUEUE, settings);
}

/** Sends with the Node.js client. */
export function nodeSender(queue: Queue<string>): Sender {
  return (body) =>
    queue.send(body).then(
      () => CONFIRMED,
      (error: unknown) => (error instanceof PhxQueueError ? failure(error.code, error.outcomeUnknown) : String(error)),
    );
}

/** Sends with a new Python client in a process of its own. */
export async function pythonSender(t: ExecutionContext, urls: readonly string[], timeout_ms = 30_000): Promise<Sender> {
  const args = [resolve('test/system/operation/sender_program.py'), urls.join(), QUEUE, String(timeout_ms)];
  const run = new Run(PYTHON, args, { input: null });
  t.teardown(async () => void (await endProcess(run, 'SIGKILL')));
  await run.prints('connected\n');
  const replies: ((outcome: string) => void)[] = [];
  createInterface({ input: run.child.stdout }).on('line', (line) => {
    const [number, code, is_unknown]: [number, string | null, boolean] = JSON.parse(line);
    replies[number]?.(code === null ? CONFIRMED : failure(code, is_unknown));
  });
  const exited = run.ended().then(() => `the sender has exited: ${run.stderr}`);
  return (body) => {
    run.child.stdin.write(`${JSON.stringify([replies.length, body])}\n`);
    return Promise.race([new Promise<string>((reply) => replies.push(reply)), exited]);
  };
}

/** Sends with a new `Producer` that has the default options. Each item has a key of its own. */
export async function producerSender(t: ExecutionContext, { global_config_path }: FileDeployment): Promise<Sender> {
  const producer = await Producer.open({ global_config_path });
  t.teardown(() => producer.close());
  let items = 0;
  return (buffer) =>
    producer.enqueue({ pub_id: 1, handle_id: 1, key: `key-${items++}`, buffer }).then(
      () => CONFIRMED,
      (error: unknown) => (error instanceof EnqueueError ? failure(error.code, error.outcome_unknown) : String(error)),
    );
}

/** Sends one message, and measures the call. */
export async function timedSend(sender: Sender, body: string): Promise<Send> {
  const started_ms = performance.now();
  const outcome = await sender(body);
  const ended_ms = performance.now();
  return { body, outcome, ended_ms, took_ms: ended_ms - started_ms };
}

/** Counts the sends by their outcome. */
export function outcomesOf(sends: readonly Send[]): Record<string, number> {
  const counts: Record<string, number> = {};
  for (const { outcome } of sends) counts[outcome] = (counts[outcome] ?? 0) + 1;
  return counts;
}

/** Asserts that there were sends, and that none has failed. */
export function assertConfirmed(t: ExecutionContext, sends: readonly Send[]): void {
  t.deepEqual(outcomesOf(sends), { [CONFIRMED]: sends.length }, 'every send is confirmed');
}

/** Sends `count` numbered bodies at once, and asserts that all are confirmed. */
export async function sendAll(t: ExecutionContext, sender: Sender, count: number, prefix = 'job'): Promise<Send[]> {
  const sends = await Promise.all(range(count).map((number) => timedSend(sender, `${prefix}-${number}`)));
  assertConfirmed(t, sends);
  return sends;
}

/** Sends numbered bodies at a steady rate, without waiting for the replies. */
export class Traffic {
  /** The finished sends, in the order in which they ended. */
  readonly sends: Send[] = [];
  readonly #offering: Promise<void>;
  #offered = 0;
  #is_stopped = false;

  constructor(t: ExecutionContext, sender: Sender, rate_per_s: number, body_bytes = 0) {
    this.#offering = this.#offer(sender, rate_per_s, body_bytes);
    t.teardown(() => {
      this.#is_stopped = true;
    });
  }

  /** Waits until `count` further sends have begun. */
  offers(count: number): Promise<void> {
    const total = this.#offered + count;
    return until(`${total} sends have begun`, () => this.#offered >= total);
  }

  /** Waits until `count` more sends have ended than have begun so far. */
  completes(count: number): Promise<void> {
    const total = this.#offered + count;
    return until(`${total} sends have ended`, () => this.sends.length >= total);
  }

  /** Stops sending, and resolves to all sends once they have ended. */
  async stop(): Promise<Send[]> {
    this.#is_stopped = true;
    await this.#offering;
    await this.completes(0);
    return this.sends;
  }

  async #offer(sender: Sender, rate_per_s: number, body_bytes: number): Promise<void> {
    const from_ms = performance.now();
    while (!this.#is_stopped && performance.now() - from_ms < TEST_TIMEOUT_MS) {
      const body = `traffic-${this.#offered++}`.padEnd(body_bytes, '.');
      void timedSend(sender, body).then((send) => this.sends.push(send));
      await delay(Math.max(0, from_ms + (1_000 * this.#offered) / rate_per_s - performance.now()));
    }
  }
}
