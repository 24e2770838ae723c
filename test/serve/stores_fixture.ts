/** Helpers for the tests of clusters with several stores. */
import type { ServeProcess } from '../../harness/serve_cluster.js';
import type { Stores } from '../../src/ts/gateway/api/cluster/store_routes.js';
import { uinOfKey } from '../../src/ts/protocol/hash.js';
import { PHXQUEUE, Run } from '../support/processes.js';
import { until } from '../support/waiting.js';
import { request } from './fixture.js';

const POLL_MS = 200;

/** Starts a command of `phxqueue` that calls a node. */
export function cli({ url }: Pick<ServeProcess, 'url'>, ...args: string[]): Run {
  return new Run(PHXQUEUE, [...args, '--url', url]);
}

/** Creates a queue, and resolves to the store of each partition. */
export async function place(node: Pick<ServeProcess, 'url'>, name: string, settings: object): Promise<number[]> {
  return (await request<{ placement: number[] }>([node], 'PUT', `/v1/queues/${name}`, settings)).placement;
}

/** Returns a key of the partition `index` in a queue with two partitions. Each `variant` gives another key. */
export function keyOfIndex(index: 0 | 1, variant = 0): string {
  const keys = Array.from({ length: 64 }, (_, at) => `key-${variant}-${at}`);
  return keys.find((key) => Number(uinOfKey(key) % 2n) === index) ?? '';
}

/** Waits until the store list has exactly these stores, all active and with ready nodes. */
export async function untilStores(nodes: readonly ServeProcess[], ids: readonly number[]): Promise<void> {
  const isSettled = async (): Promise<boolean> => {
    const { stores } = await request<Stores>(nodes, 'GET', '/v1/cluster/stores');
    const is_ready = stores.every(
      ({ state, members }) => state === 'active' && members.length > 0 && members.every(({ ready }) => ready),
    );
    return is_ready && String(stores.map(({ id }) => id)) === String(ids);
  };
  await until(`the stores are ${ids}`, isSettled, POLL_MS);
}

/** Runs `backup restore` or `recover` for a node, and resolves to the JSON that it prints. */
export async function writeFolder({ data, address }: ServeProcess, ...args: string[]): Promise<{ cluster_id: string }> {
  return (await new Run(PHXQUEUE, [...args, '--data', data, '--self', address, '--json']).succeeded()).json[0];
}
