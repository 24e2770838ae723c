/** Finds the peers whose process is running, which includes those that are still reading their logs. */
import { once } from 'node:events';
import { dial } from '../common/net/dial.js';
import type { RpcAddress } from '../rpc/client/client.js';

const CONNECT_TIMEOUT_MS = 2_000;

/** Resolves to the numbers of the replicas whose RPC port accepts a connection. `addresses` is in replica order. */
export async function runningReplicas(addresses: readonly RpcAddress[]): Promise<number[]> {
  const probes = addresses.map(async ({ ip, port }, index) => {
    const socket = dial(ip, port).on('error', () => undefined);
    try {
      await once(socket, 'connect', { signal: AbortSignal.timeout(CONNECT_TIMEOUT_MS) });
      return [index + 1];
    } catch {
      return [];
    } finally {
      socket.destroy();
    }
  });
  return (await Promise.all(probes)).flat();
}

/** A replica whose RPC port is closed. */
export interface MissingPeer {
  readonly replica: number;
  readonly address: RpcAddress;
}

/** Resolves to the other replicas that do not run. `addresses` is in replica order, and `own_replica` counts from 1. */
export async function missingPeers(addresses: readonly RpcAddress[], own_replica: number): Promise<MissingPeer[]> {
  const running = [own_replica, ...(await runningReplicas(addresses))];
  return addresses
    .map((address, index) => ({ replica: index + 1, address }))
    .filter(({ replica }) => !running.includes(replica));
}
