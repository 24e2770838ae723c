/** Calls the public HTTP API for the client commands. */
import { readFileSync } from 'node:fs';
import { UsageError } from '../../common/command_line.js';
import { errorMessage } from '../../errors.js';
import { PhxQueueError } from '../../sdk/errors.js';
import type { RequestOptions, Transport } from '../../sdk/transport.js';
import type { ClientOptions } from './command.js';

const REQUEST_MS_MAX = 30_000;

/** The server's own advice speaks of HTTP requests. These lines give the command or flag for a problem's code. */
const HINTS: Readonly<Record<string, string>> = {
  queue_not_found: 'See "phxqueue queue list", or create the queue with "phxqueue queue create NAME".',
  group_not_found: 'See the groups with "phxqueue queue show QUEUE", and choose one with --group.',
  queue_exists: 'Change its settings with "phxqueue queue update".',
  unauthorized: 'Pass an API key with --api-key-file or PHXQUEUE_API_KEY.',
};

/** A connection to the HTTP API. */
export interface Api {
  /** Resolves to the JSON reply. Rejects with a PhxQueueError whose message tells the user what to do. */
  request<T>(method: 'GET' | 'POST' | 'PUT' | 'PATCH' | 'DELETE', path: string, options?: RequestOptions): Promise<T>;
}

/** Runs `work` with a connection to the servers that the options name. */
export async function withApi<T>(options: ClientOptions, work: (api: Api) => Promise<T>): Promise<T> {
  const transport = await openTransport(options);
  // A wrong URL fails at once. A server that has answered may be restarting, so later requests wait for it.
  let has_answered = false;
  try {
    return await work({
      async request<Reply>(method: string, path: string, request: RequestOptions = {}) {
        const reply = await transport.request<Reply>(method, path, { failFast: !has_answered, ...request });
        has_answered = true;
        return reply;
      },
    });
  } catch (error) {
    if (error instanceof PhxQueueError) error.message = explain(error);
    throw error;
  } finally {
    transport.close();
  }
}

/** Returns the path of a queue, or of something below it. */
export function queuePath(queue: string, ...parts: readonly string[]): string {
  const segments = [queue, ...parts].map((name) => {
    // A proxy would resolve these, and the request would reach the parent.
    if (/^\.{0,2}$/.test(name)) throw new UsageError(`"${name}" is not a valid name or id`);
    return encodeURIComponent(name);
  });
  return `/v1/queues/${segments.join('/')}`;
}

async function openTransport({ url, apiKey, apiKeyFile, caFile }: ClientOptions): Promise<Transport> {
  // The title replaces the arguments that `ps` shows.
  if (apiKey && process.argv.some((argument) => argument.includes(apiKey))) process.title = 'phxqueue';
  const { Transport } = await import('../../sdk/transport.js');
  const key = apiKeyFile === undefined ? apiKey : readOptionFile('--api-key-file', apiKeyFile);
  const tls = caFile === undefined ? undefined : { ca: readOptionFile('--ca-file', caFile) };
  try {
    // Giving up early on a slow server helps only if there is another one.
    const failoverMs = url.includes(',') ? undefined : REQUEST_MS_MAX;
    return new Transport(url, { apiKey: key, tls, timeoutMs: REQUEST_MS_MAX, failoverMs });
  } catch (error) {
    throw new UsageError(errorMessage(error));
  }
}

function readOptionFile(flag: string, path: string): string {
  let text: string;
  try {
    text = readFileSync(path, 'utf8').trim();
  } catch (error) {
    throw new UsageError(`cannot read the file of ${flag}: ${errorMessage(error)}`);
  }
  if (text === '') throw new UsageError(`the file of ${flag} is empty: ${path}`);
  return text;
}

function explain({ message, code, outcomeUnknown }: PhxQueueError): string {
  const hint = outcomeUnknown ? 'The outcome is unknown: the last request may have taken effect.' : HINTS[code];
  return hint === undefined ? message : `${message}\n${hint}`;
}
