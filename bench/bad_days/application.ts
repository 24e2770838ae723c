/** Runs workers or senders in a process of their own, which can be killed and does not delay the steady load. */
import { type ChildProcess, fork } from 'node:child_process';
import { once } from 'node:events';
import { fileURLToPath } from 'node:url';
import type { Flow, SendOutcome } from './flow.js';
import { waitFor } from './waiting.js';

const PROGRAM = fileURLToPath(new URL('./application_main.js', import.meta.url));

/** How a client reaches the cluster. */
export interface Access {
  readonly urls: readonly string[];
  readonly apiKey: string;
  readonly ca: string;
}

/** One worker of each client. */
export interface WorkerPlan {
  readonly queue: string;
  readonly concurrency: number;
  readonly job_ms?: number;
  /** No job ends, so that a kill finds them all in flight. */
  readonly hangs?: boolean;
  /** The number of the message that kills the process. */
  readonly poison?: number | undefined;
}

/** Clients with workers, or clients that each send one of the messages from 0 to `senders` - 1. */
export type Task =
  | { readonly workers: readonly WorkerPlan[]; readonly clients?: number }
  | { readonly queue: string; readonly senders: number };

/** What the process tells its parent. */
export type Notice =
  | { readonly kind: 'ready' | 'holding' | 'failed_connects' }
  | { readonly kind: 'handled'; readonly queue: string; readonly number: number; readonly id: string }
  | { readonly kind: 'sent'; readonly queue: string; readonly number: number; readonly outcome: SendOutcome };

/** One process. Only one at a time may work on a queue with keys, because the notices of two have no order. */
export class Application {
  readonly counts = { ready: 0, holding: 0, failed_connects: 0 };
  running = true;
  readonly #child: ChildProcess;
  readonly #closed: Promise<void>;

  constructor(access: Access, task: Task, flows: ReadonlyMap<string, Flow>) {
    this.#child = fork(PROGRAM);
    this.#closed = once(this.#child, 'close').then(() => {
      this.running = false;
    });
    this.#child.on('message', (notices: Notice[]) => {
      for (const notice of notices) {
        if (notice.kind === 'handled') flows.get(notice.queue)?.recordHandled(notice.number, notice.id);
        else if (notice.kind === 'sent') flows.get(notice.queue)?.recordOutcome(notice.number, notice.outcome);
        else this.counts[notice.kind] += 1;
      }
    });
    this.#child.send({ access, task });
  }

  /** Resolves once all workers have started, or all senders have finished. */
  async ready(): Promise<this> {
    await waitFor('the clients of a process', () => this.counts.ready > 0 || !this.running, 10);
    if (this.counts.ready === 0) throw new Error('a process with clients has exited');
    return this;
  }

  /** Ends the process, and resolves once its notices are recorded. With SIGTERM, its workers close first. */
  kill(signal: 'SIGKILL' | 'SIGTERM' = 'SIGKILL'): Promise<void> {
    this.#child.kill(signal);
    return this.#closed;
  }
}
