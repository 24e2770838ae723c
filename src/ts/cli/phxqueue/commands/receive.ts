/** `phxqueue receive`: prints messages, and acknowledges each only after its output has been written. */
import { hostname } from 'node:os';
import { type Command, Option } from 'commander';
import { errorMessage } from '../../../errors.js';
import { asPhxQueueError, fromProblem, type Problem } from '../../../sdk/errors.js';
import { formatCount } from '../../table.js';
import { type Api, queuePath, withApi } from '../api.js';
import { addClientCommand, type ClientOptions } from '../command.js';
import { bodyBytes, bodyText, type Message } from '../messages.js';
import { jsonLine, printable, printError, write } from '../output.js';
import { integerParser, parseDurationOption } from '../values.js';

/** Small enough that a slow reader gets through a batch within its lease. */
const LEASED_MESSAGES_MAX = 100;
/** Shorter than the idle timeout of common proxies. */
const POLL_MS_MAX = 20_000;
/** How long a signal waits for a blocked reader or server. What is unsettled then returns when its lease ends. */
const STOP_MS_MAX = 5_000;

interface ReceiveOptions extends ClientOptions {
  readonly group?: string;
  readonly follow?: boolean;
  readonly max?: number;
  readonly wait?: number;
  readonly lease?: number;
  readonly ack: boolean;
  readonly raw?: boolean;
}

type Delivery = Message & { readonly receipt: string };

/** Adds `receive`. */
export function register(program: Command): void {
  addClientCommand(program, 'receive', {
    summary: 'Print messages and acknowledge them.',
    details: `The command prints one body per line, or with \`--json\` one whole message per line. A terminal gets control
      characters escaped; a pipe or file gets the bytes as they were sent.

      A message is acknowledged after it has been written. If the output is closed, the unwritten messages return to the
      queue. What a reader leaves unread in its pipe counts as written, so use \`--max\` and not \`head\`.`,
    examples: [
      'phxqueue receive emails',
      'phxqueue receive emails --wait 30s --max 10 --json',
      'phxqueue receive orders --group billing --follow',
      'phxqueue receive thumbnails --raw > photo.jpg',
    ],
  })
    .argument('<queue>', 'The queue.')
    .option('--group <group>', 'Receive as this group instead of `default`.')
    .option('-f, --follow', 'Keep waiting for messages until Ctrl-C.')
    .option(
      '-n, --max <count>',
      'Stop after this many messages: 1 by default, unlimited with --follow.',
      integerParser(1),
    )
    .addOption(
      new Option('--wait <duration>', 'Stop when no message has arrived for this long. The default is not to wait.')
        .argParser(parseDurationOption)
        .conflicts('follow'),
    )
    .option('--lease <duration>', "Lease the messages for this time instead of the group's.", parseDurationOption)
    .option('--no-ack', 'Do not acknowledge. Each message returns when its lease ends, which counts as an attempt.')
    .addOption(new Option('--raw', 'Add no newline after a body.').conflicts('json'))
    .action((queue: string, options: ReceiveOptions) =>
      withApi(options, (api) => receive(api, queue, options, stopSignal())),
    );
}

async function receive(api: Api, queue: string, options: ReceiveOptions, signal: AbortSignal): Promise<void> {
  const { group, follow, lease: lease_ms } = options;
  const total_max = options.max ?? (follow ? Number.POSITIVE_INFINITY : 1);
  const idle_ms_max = follow ? Number.POSITIVE_INFINITY : (options.wait ?? 0);
  const path = queuePath(queue, 'receive');
  const worker = `cli-${hostname()}-${process.pid}`;
  let total = 0;
  let until_ms = performance.now() + idle_ms_max;
  while (total < total_max && !signal.aborted) {
    const max = Math.min(total_max - total, LEASED_MESSAGES_MAX);
    const wait_ms = Math.max(0, Math.min(Math.ceil(until_ms - performance.now()), POLL_MS_MAX));
    const body = { group, max, per_key: max, wait_ms, lease_ms, worker, request_id: crypto.randomUUID() };
    const { messages } = await api
      .request<{ messages: Delivery[] }>('POST', path, { body, signal, waitMs: wait_ms, repeatable: true })
      .catch((error: unknown) => (signal.aborted ? findLost(api, path, body, error) : Promise.reject(error)));
    if (messages.length === 0 && performance.now() >= until_ms) break;
    if (messages.length === 0) continue;
    await deliver(api, queue, messages, options, signal);
    total += messages.length;
    until_ms = performance.now() + idle_ms_max;
  }
  if (total === 0 && !signal.aborted) printError('No message is ready. Add --wait 30s or --follow to wait for one.');
}

/** A reply may have been on its way when the command was stopped. Repeating the request returns the same leases. */
async function findLost(api: Api, path: string, body: object, error: unknown): Promise<{ messages: Delivery[] }> {
  if (!asPhxQueueError(error).outcomeUnknown) return { messages: [] };
  const request = { body: { ...body, wait_ms: 0 }, repeatable: true, failFast: true, timeoutMs: STOP_MS_MAX / 2 };
  return api.request<{ messages: Delivery[] }>('POST', path, request).catch(() => ({ messages: [] }));
}

/** Writes the messages in order, acknowledges those that were written, and releases the others. */
async function deliver(
  api: Api,
  queue: string,
  messages: readonly Delivery[],
  options: ReceiveOptions,
  signal: AbortSignal,
): Promise<void> {
  let written = 0;
  let failure: unknown = null;
  try {
    for (const message of messages) {
      if (signal.aborted) break;
      await write(render(message, options));
      written += 1;
    }
  } catch (error) {
    failure = error;
  }
  const lost = options.ack ? await settle(api, queuePath(queue, 'ack'), messages.slice(0, written)) : 0;
  if (lost > 0) printError(`warning: ${formatCount(lost, 'lease')} ended before the acknowledgement; raise --lease`);
  await settle(api, queuePath(queue, 'release'), messages.slice(written));
  if (failure === null) return;
  const returned = formatCount(messages.length - written, 'message');
  throw new Error(`the output failed (${errorMessage(failure)}); ${returned} went back to the queue`);
}

function render(message: Delivery, { json, raw }: ReceiveOptions): string | Buffer {
  if (json) return jsonLine(message);
  if (process.stdout.isTTY) return `${printable(bodyText(message))}${raw ? '' : '\n'}`;
  return raw ? bodyBytes(message) : Buffer.concat([bodyBytes(message), Buffer.from('\n')]);
}

/** Returns the number of leases that were already lost. */
async function settle(api: Api, path: string, messages: readonly Delivery[]): Promise<number> {
  if (messages.length === 0) return 0;
  const body = { receipts: messages.map(({ receipt }) => receipt) };
  const { results } = await api.request<{ results: { error?: Problem }[] }>('POST', path, { body, repeatable: true });
  const problems = results.flatMap(({ error }) => error ?? []);
  const problem = problems.find(({ code }) => code !== 'lease_lost');
  if (problem !== undefined) throw fromProblem(problem);
  return problems.length;
}

/** Fires on Ctrl-C or SIGTERM, so that the command settles its messages before it ends. */
function stopSignal(): AbortSignal {
  const controller = new AbortController();
  const stop = (): void => {
    controller.abort();
    setTimeout(() => {
      printError('error: stopped while blocked; the unacknowledged messages return when their leases end');
      process.exit(1);
    }, STOP_MS_MAX).unref();
  };
  process.on('SIGINT', stop).on('SIGTERM', stop);
  return controller.signal;
}
