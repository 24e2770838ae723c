/** Runs a server as the process's main job: handles signals, reports progress and sets the exit status. */
import type { LogFields, Logger, LogLevel } from '../common/diagnostics/logger.js';
import { IS_WINDOWS } from '../common/platform.js';
import { errorStack, PhxError, SettingsError } from '../errors.js';
import type { ForegroundServer } from '../gateway/process/standalone.js';
import { DUPLICATE_SIGNAL_MS } from '../ops/server_commands.js';
import { machineMemoryBytes } from '../store/host/memory/limits.js';
import { consoleLogger } from './console_logger.js';
import { guardMemory } from './process_memory.js';

/** How long a graceful stop may take. */
export const STOP_MS_MAX = 25_000;

/** The logging options of a server command. */
export interface LogOptions {
  readonly log_level: LogLevel;
  /** `auto` is `text` on a terminal, and `json` otherwise. */
  readonly log_format: 'auto' | 'text' | 'json';
}

interface ProcessOptions extends LogOptions {
  /** @default the limit of the container, or else the memory of the machine */
  readonly memory_bytes?: number | undefined;
}

/** Runs a server until it stops, and then ends the process. `fields` go into the log line that reports its port. */
export async function runInForeground(
  { log_level, log_format, memory_bytes = machineMemoryBytes() }: ProcessOptions,
  start: (logger: Logger) => Promise<ForegroundServer>,
  fields: LogFields = {},
): Promise<never> {
  const is_text = log_format === 'auto' ? process.stdout.isTTY : log_format === 'text';
  const logger = consoleLogger(log_level, is_text ? 'text' : 'json');
  // The server must survive a closed output pipe.
  for (const stream of [process.stdout, process.stderr]) stream.on('error', () => undefined);
  guardMemory(memory_bytes);
  const starting = start(logger);
  stopOnSignals(starting, logger);
  try {
    const server = await starting;
    const { url } = server;
    logger.info({ url, ...fields }, 'listening');
    const announce = (): void => {
      logger.info({ url }, 'ready');
      if (is_text) process.stdout.write(server.requires_keys ? whereKeysAre(url) : thingsToTry(url));
    };
    // `stopped` reports a failure.
    server.whenReady().then(announce, () => undefined);
    await server.stopped;
    logger.info('stopped');
    return await exit(0);
  } catch (error) {
    // A PhxError explains itself. Any other error is a bug, so its stack matters.
    process.stderr.write(`error: ${error instanceof PhxError ? error.message : errorStack(error)}\n`);
    // A supervisor should restart the server after other failures, such as a port that is still taken.
    return exit(error instanceof SettingsError ? 2 : 1);
  }
}

function stopOnSignals(starting: Promise<ForegroundServer>, logger: Logger): void {
  let signalled_ms: number | null = null;
  const giveUp = (reason: string): void => {
    logger.error(`${reason}, exiting without a graceful shutdown`);
    void exit(1);
  };
  const stop = (signal: string): void => {
    if (signalled_ms === null) {
      signalled_ms = performance.now();
      logger.info({ signal }, 'stopping');
      setTimeout(() => giveUp('the shutdown timed out'), STOP_MS_MAX);
      starting.then((server) => server.close()).catch(() => undefined);
    } else if (performance.now() - signalled_ms >= DUPLICATE_SIGNAL_MS) {
      // npm forwards the Ctrl-C that the terminal has already sent, so a prompt repetition does not count.
      giveUp('second signal received');
    }
  };
  for (const signal of ['SIGTERM', 'SIGINT']) process.on(signal, stop);
  // A terminal sends SIGHUP when it closes. Elsewhere, the signal comes from a tool that expects a reload.
  const has_terminal = process.stdout.isTTY;
  process.on('SIGHUP', (signal) => {
    if (has_terminal) stop(signal);
    else logger.info('SIGHUP is ignored; changed certificates apply without a signal, and SIGTERM stops the server');
  });
}

function whereKeysAre(url: string): string {
  return `
PhxQueue is ready at ${url}, and needs an API key. The first key is PHXQUEUE_ADMIN_KEY if that was set.
Otherwise, one node of the cluster has written it to admin.key in its data folder.

`;
}

function thingsToTry(listening: string): string {
  const url = listening.replace(/\/\/(?:0\.0\.0\.0|\[::\]):/, '//127.0.0.1:');
  // Windows PowerShell has a `curl` of its own, and cmd.exe has no single quotes.
  const [curl, body] = IS_WINDOWS ? ['curl.exe', '"Hello, world"'] : ['curl', "'Hello, world'"];
  const hint = url.startsWith('https:') ? 'With your own certificate authority, add --cacert ca.crt to curl.\n' : '';
  return `
PhxQueue is ready. Open ${url} in a browser, or try this in another terminal:

  ${curl} -X PUT ${url}/v1/queues/hello
  ${curl} ${url}/v1/queues/hello/send -d ${body}
  ${curl} -X POST ${url}/v1/queues/hello/receive

${hint}Press Ctrl-C to stop.

`;
}

/** Ends the process once its output has been written. */
async function exit(status: number): Promise<never> {
  setTimeout(() => process.exit(status), 1_000);
  await Promise.all([process.stdout, process.stderr].map((stream) => new Promise((done) => stream.write('', done))));
  process.exit(status);
}
