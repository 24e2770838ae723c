/** Runs a gateway as the main job of a process, as `phxqueue gateway` does. */
import { setTimeout as delay } from 'node:timers/promises';
import type { Logger } from '../../common/diagnostics/logger.js';
import { Credentials } from '../../common/net/credentials.js';
import { PhxError } from '../../errors.js';
import { processMetrics } from '../../ops/metrics.js';
import { warnOfOpenStores } from './exposure.js';
import { type FileSettings, watchFileTopology } from './file_topology.js';
import { type GatewaySettings, startHostedGateway } from './hosted_gateway.js';
import { watchPeerTopology } from './peer_topology.js';

const READY_POLL_MS = 250;

/** Where the stores are: the peer addresses of some `phxqueue serve` nodes, or configuration files. */
export type StoreSource =
  | { readonly peers: readonly { readonly host: string; readonly port: number }[] }
  | FileSettings;

/** A gateway or a node whose API port is open. */
export interface ForegroundServer {
  readonly url: string;
  readonly requires_keys: boolean;
  /** Settles when the server has stopped, and rejects if it has failed. */
  readonly stopped: Promise<void>;
  /** Resolves once `/readyz` answers 200. Rejects with PhxError CLOSED if the server closes first. */
  whenReady(): Promise<void>;
  close(): Promise<void>;
}

/** Starts a gateway, which needs no running store. Rejects with PhxError CONFIG for invalid files or a taken port. */
export async function startStandaloneGateway(
  settings: GatewaySettings,
  source: StoreSource,
  logger: Logger,
): Promise<ForegroundServer> {
  if (settings.peer_tls !== undefined) Credentials.mutual(settings.peer_tls, logger);
  const stores =
    'peers' in source
      ? await watchPeerTopology(source.peers, logger, settings.peer_tls)
      : watchFileTopology(source, logger);
  const host = { logger, registry: processMetrics(), ...stores };
  const gateway = await startHostedGateway(settings, host).catch(async (error: unknown) => {
    await stores.close();
    throw error;
  });
  warnOfOpenStores(gateway.keys, { topology: stores.topology, tls: settings.peer_tls }, logger);
  const closing = new AbortController();
  const stopped = new Promise((resolve) => closing.signal.addEventListener('abort', resolve))
    .then(() => gateway.close())
    .finally(() => stores.close());
  return {
    url: gateway.url,
    requires_keys: gateway.keys.are_required,
    stopped,
    async whenReady() {
      while (!closing.signal.aborted) {
        if ((await gateway.ready()).ok) return;
        await delay(READY_POLL_MS);
      }
      throw new PhxError('CLOSED', 'the gateway closed before it was ready');
    },
    close() {
      closing.abort();
      return stopped;
    },
  };
}
