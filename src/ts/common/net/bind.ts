import { once } from 'node:events';
import { chmod, lstat, unlink } from 'node:fs/promises';
import { connect, isIP, type Server } from 'node:net';
import { errorMessage, PhxError } from '../../errors.js';
import type { Logger } from '../diagnostics/logger.js';
import { IS_WINDOWS } from '../platform.js';
import { Backoff, pause } from '../time/backoff.js';
import { formatAddress, isSocketPath, SOCKET_PATH_BYTES_MAX, socketOptions } from './address.js';

/** How long a server waits for its own host name to resolve to an address of this machine. */
const OWN_NAME_WAIT_MS = 60_000;
const OWN_NAME_BACKOFF = { first_ms: 100, longest_ms: 2_000 };

/** The address that `bind` listens on. */
export interface BindOptions {
  readonly host: string;
  /** 0 chooses any free port. A Unix socket ignores it. */
  readonly port: number;
  /** Names the port in error messages, such as "paxos port". */
  readonly purpose?: string | undefined;
  readonly logger?: Logger | undefined;
  /** Ends the wait for the host name with an AbortError. */
  readonly signal?: AbortSignal | undefined;
}

/**
 * Makes a server listen. A host name is retried for a minute, because an orchestrator may publish a container's name
 * only after it has started the container. Throws PhxError CONFIG if the server cannot listen.
 */
export async function bind(server: Server, options: BindOptions): Promise<void> {
  const { host, port, purpose } = options;
  try {
    await (isSocketPath(host) ? bindPath(server, host) : bindHost(server, options));
  } catch (cause) {
    if (options.signal?.aborted === true) {
      // A lookup that is still running must not open the port later.
      server.close();
      throw options.signal.reason;
    }
    const where = `${purpose === undefined ? '' : `${purpose} `}${formatAddress(host, port)}`;
    throw new PhxError('CONFIG', `cannot listen on ${where}: ${errorMessage(cause)}`, { cause });
  }
}

async function bindHost(server: Server, { host, port, logger, signal }: BindOptions): Promise<void> {
  const until_ms = performance.now() + OWN_NAME_WAIT_MS;
  const backoff = new Backoff(OWN_NAME_BACKOFF);
  for (let attempt = 1; ; attempt += 1) {
    signal?.throwIfAborted();
    try {
      await once(server.listen(socketOptions(host, port)), 'listening', { signal });
      return;
    } catch (error) {
      if (isIP(host) !== 0 || !isNameProblem(error) || performance.now() >= until_ms) throw error;
      const fields = { host, error: errorMessage(error), wait_ms: OWN_NAME_WAIT_MS };
      if (attempt === 1) logger?.warn(fields, 'waiting for the host name of this server to resolve to this machine');
      await pause(backoff.next(), signal);
    }
  }
}

/** Whether the name did not resolve, or resolved to another machine, as an outdated DNS record does. */
function isNameProblem(error: unknown): boolean {
  const { syscall, code }: Partial<NodeJS.ErrnoException> = error instanceof Error ? error : {};
  return syscall === 'getaddrinfo' || code === 'EADDRNOTAVAIL';
}

async function bindPath(server: Server, path: string): Promise<void> {
  if (Buffer.byteLength(path) > SOCKET_PATH_BYTES_MAX) {
    throw new Error(`the path of a Unix socket may have at most ${SOCKET_PATH_BYTES_MAX} bytes`);
  }
  if (await isAbandoned(path)) await unlink(path);
  await once(server.listen({ path }), 'listening');
  // A named pipe has no mode. By default, only its owner and administrators may write to it.
  if (!IS_WINDOWS) await chmod(path, 0o600);
}

/** Whether the path is a socket file that a killed server has left behind. */
async function isAbandoned(path: string): Promise<boolean> {
  const stats = await lstat(path).catch(() => null);
  if (stats === null || !stats.isSocket()) return false;
  const probe = connect({ path });
  return once(probe, 'connect')
    .then(
      () => false,
      (error: NodeJS.ErrnoException) => error.code === 'ECONNREFUSED',
    )
    .finally(() => probe.destroy());
}
