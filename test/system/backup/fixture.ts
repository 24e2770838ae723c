/** Helpers of the backup tests: the commands of the runbook, and requests with an API key. */
import { writeFileSync } from 'node:fs';
import { dirname, join, resolve } from 'node:path';
import { generateX25519Identity, identityToRecipient } from 'age-encryption';
import type { ServeProcess } from '../../../harness/serve_cluster.js';
import { assert } from '../../../src/ts/errors.js';
import type { Relays } from '../../../src/ts/gateway/api/outbox/relay_routes.js';
import { Transport } from '../../../src/ts/sdk/transport/transport.js';
import { PHXQUEUE, Run, type RunOptions } from '../../support/processes.js';
import { TEST_TIMEOUT_MS, until } from '../../support/waiting.js';
import { sectionOf, slugOf } from '../guide/markdown.js';
import { textOf } from '../guide/snippets.js';

/** A backup of version 1. Its queue `orders` has the messages that `sample.test.ts` lists. */
export const SAMPLE = resolve('test/fixtures/backup_v1/sample.backup');
const SHOWN_CLUSTER_ID = '01b93a2f6d00c41e77a9';
const SHOWN_RECIPIENT = 'age1fp2q5swp3hl88v8cv9s4jnwp7j3mswgqrhhu5ww4amzu53qv2exq33dgjn';

/** A command of the runbook. */
export interface Step {
  /** The machine in the prompt; empty if it does not matter. */
  readonly machine: string;
  readonly command: string;
  readonly output: string;
}

/** The commands in one section of a page about backups. */
export function runbook(heading: string, page = 'docs/operations/backup.md'): Step[] {
  const section = sectionOf(textOf(page), slugOf(heading));
  const blocks = [...section.matchAll(/^```console\n(.*?)^```/gms)].map(([, text]) => text);
  const sessions = blocks.join('').replace(/\\\n +/g, '');
  const steps = [...sessions.matchAll(/^(\w*)\$ (.+)\n((?:(?!\w*\$ ).*\n)*)/gm)];
  assert(steps.length > 0, `the section "${heading}" has commands`);
  return steps.map(([, machine = '', command = '', output = '']) => ({ machine, command, output }));
}

/** Runs the commands of the runbook in a shell, with the cluster id that an earlier one has printed. */
export class Operator {
  cluster_id = '';
  #recipient = '';

  /** Writes identity.txt as the runbook's `age-keygen` does. Later commands encrypt to its public key. */
  async createIdentity(folder: string): Promise<void> {
    const identity = await generateX25519Identity();
    writeFileSync(join(folder, 'identity.txt'), identity);
    this.#recipient = await identityToRecipient(identity);
  }

  start(command: string, { env, ...options }: RunOptions = {}): Run {
    const PATH = `${dirname(PHXQUEUE)}:${process.env['PATH']}`;
    const line = `exec ${command.replace(SHOWN_CLUSTER_ID, this.cluster_id).replace(SHOWN_RECIPIENT, this.#recipient)}`;
    return new Run('sh', ['-c', line], { env: { PATH, ...env }, ...options });
  }

  async run(command: string, options?: RunOptions): Promise<Run> {
    const run = await this.start(command, options).succeeded();
    this.cluster_id = /--cluster-id (\w+)/.exec(run.stdout)?.[1] ?? this.cluster_id;
    return run;
  }
}

/** A message as `receive` returns it. */
export interface Received {
  readonly id: string;
  readonly receipt: string;
  readonly key: string;
  readonly body: string;
  readonly attempt: number;
}

/** Calls the HTTP API of some nodes, and repeats each request until one of them answers. */
export class Api {
  readonly #transport: Transport;
  #receives = 0;

  constructor(nodes: readonly Pick<ServeProcess, 'url'>[], apiKey?: string) {
    this.#transport = new Transport(
      nodes.map(({ url }) => url),
      { apiKey, timeoutMs: TEST_TIMEOUT_MS },
    );
  }

  /** `path` is below /v1/queues/. */
  call<Reply>(method: string, path: string, body?: object): Promise<Reply> {
    return this.#transport.request<Reply>(method, `/v1/queues/${path}`, { body, repeatable: true });
  }

  /** Sends messages whose key is the first letter of their body and whose `dedup_id` is the body. Returns their ids. */
  async send(queue: string, ...bodies: string[]): Promise<string[]> {
    const messages = bodies.map((body) => ({ body, key: body.slice(0, 1), dedup_id: body }));
    let ids: string[] = [];
    await until('the messages are stored', async () => {
      const { results } = await this.call<{ results: { id?: string }[] }>('POST', `${queue}/messages`, { messages });
      ids = results.flatMap(({ id }) => id ?? []);
      return ids.length === bodies.length;
    });
    return ids;
  }

  async receive(queue: string, fields: object = {}): Promise<Received[]> {
    this.#receives += 1;
    const body = { max: 1_000, request_id: `${process.hrtime.bigint()}-${this.#receives}`, ...fields };
    return (await this.call<{ messages: Received[] }>('POST', `${queue}/receive`, body)).messages;
  }

  /** Leases all ready messages. One receive does not reach every partition. */
  async receiveAll(queue: string): Promise<Received[]> {
    const messages: Received[] = [];
    await until('all messages are leased', async () => {
      messages.push(...(await this.receive(queue, { lease_ms: 600_000 })));
      return (await this.counts(queue)).ready === 0;
    });
    return messages;
  }

  /** Resolves to `ok` or the error code of each message. */
  async settle(queue: string, action: string, messages: readonly Received[], fields: object = {}): Promise<string[]> {
    if (messages.length === 0) return [];
    const body = { receipts: messages.map(({ receipt }) => receipt), ...fields };
    const { results } = await this.call<{ results: { error?: { code: string } }[] }>(
      'POST',
      `${queue}/${action}`,
      body,
    );
    return results.map(({ error }) => error?.code ?? 'ok');
  }

  async counts(queue: string): Promise<Record<'ready' | 'in_flight' | 'delayed' | 'dead', number>> {
    const [group] = (await this.call<{ groups: Awaited<ReturnType<Api['counts']>>[] }>('GET', queue)).groups;
    assert(group !== undefined, 'the queue has a group');
    return group;
  }

  /** Consumes until nothing is ready. Resolves to the messages in the order of their delivery. */
  async drain(queue: string): Promise<Received[]> {
    const drained: Received[] = [];
    await until(`${queue} is empty`, async () => {
      const messages = await this.receive(queue, { per_key: 250 });
      drained.push(...messages);
      await this.settle(queue, 'ack', messages);
      const { ready, in_flight } = await this.counts(queue);
      return ready + in_flight === 0;
    });
    return drained;
  }

  close(): void {
    this.#transport.close();
  }
}

/** Ends the hold of a restored cluster that knows no relay. Rejects if the cluster is not held. */
export async function endHold({ url }: Pick<ServeProcess, 'url'>, apiKey?: string): Promise<void> {
  const transport = new Transport(url, { apiKey, timeoutMs: TEST_TIMEOUT_MS });
  try {
    const { held, incarnation } = await transport.request<Relays>('GET', '/v1/relays');
    assert(held, 'a restored cluster is held');
    await transport.request('POST', '/v1/backup/resume', { body: { incarnation }, repeatable: true });
  } finally {
    transport.close();
  }
}

/** The bodies of messages. */
export function bodiesOf(messages: readonly { readonly body: string }[]): string[] {
  return messages.map(({ body }) => body);
}

/** Returns a module for `--import` that kills the process just before a call of `fs/promises` on a file of this name. */
export function killBefore(call: string, name: string): string {
  // Without the alias, the pool would think that this file patches its own process.
  const source = `
    import fs from 'node:fs/promises';
    import { syncBuiltinESMExports as syncExports } from 'node:module';
    const original = fs.${call};
    fs.${call} = (...args) => {
      if (args.some((path) => String(path).endsWith('/${name}'))) process.kill(process.pid, 'SIGKILL');
      return original(...args);
    };
    syncExports();`;
  return `data:text/javascript,${encodeURIComponent(source)}`;
}
