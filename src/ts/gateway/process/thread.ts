/**
 * This folder runs a gateway: in a process of its own, or in a worker thread of a store, where JSON and TLS cannot
 * delay a heartbeat. This file is the host's side of that thread, and loads none of the gateway's code.
 */
import { Worker } from 'node:worker_threads';
import type { Registry } from 'prom-client';
import type { Logger } from '../../common/logger.js';
import { PhxError, toError } from '../../errors.js';
import type { Condition } from '../../ops/admin.js';
import { MetricsPage } from '../../ops/metrics_page.js';
import type { Topology } from '../../store_client/queues/connection.js';
import type { FileSettings } from './file_topology.js';
import type { GatewaySettings } from './hosted_gateway.js';
import type { Probes, ThreadData, ToHost, ToThread } from './thread_messages.js';

const TOPOLOGY_POLL_MS = 500;
/** How long the thread may take to finish its requests before it is terminated. */
const CLOSE_MS_MAX = 8_000;

/** What the host of a gateway thread supplies. */
export interface GatewayHooks {
  readonly logger: Logger;
  /** Returns the current stores, and is polled. Given configuration files instead, the thread watches them itself. */
  readonly topology: (() => Topology) | FileSettings;
  /** The host's metrics, to which `/metrics` appends those of the gateway. */
  readonly registry: Registry;
  readonly health: () => Condition;
  readonly ready: () => Condition;
  /** Called if the thread ends by itself after it has started. It must end the process. */
  readonly onFatal: (error: unknown) => void;
}

/** A gateway that listens. */
export interface GatewayThread {
  readonly url: string;
  /** False until a gateway that requires API keys has turned them on, and has written the first key's file. */
  areKeysEstablished(): boolean;
  /** Passes a changed topology on at once, instead of at the next poll. */
  updateTopology(): void;
  /** Finishes the requests in flight, and ends the thread. */
  close(): Promise<void>;
}

/** Starts a gateway in a worker thread. Rejects with PhxError CONFIG if it cannot listen, and leaves nothing running. */
export function startGatewayThread(settings: GatewaySettings, hooks: GatewayHooks): Promise<GatewayThread> {
  const lines_waiting = new Int32Array(new SharedArrayBuffer(Int32Array.BYTES_PER_ELEMENT));
  const topology = typeof hooks.topology === 'function' ? plainTopology(hooks.topology()) : hooks.topology;
  const workerData: ThreadData = { settings, topology, lines_waiting };
  // A thread would fail on some options of its host, such as --input-type.
  const worker = new Worker(new URL('./thread_main.js', import.meta.url), { workerData, execArgv: [] });
  const send = (message: ToThread): void => worker.postMessage(message);
  const exited = new Promise<void>((resolve) => worker.once('exit', () => resolve()));
  const answer = probeAnswerer(hooks, send);
  const updateTopology = topologyUpdater(hooks.topology, topology, send);
  const poll = setInterval(updateTopology, TOPOLOGY_POLL_MS);
  let state: 'starting' | 'listening' | 'closing' = 'starting';
  let are_keys_established = false;
  let failure: Error | undefined;

  async function close(): Promise<void> {
    state = 'closing';
    send({ type: 'close' });
    const timer = setTimeout(() => void worker.terminate(), CLOSE_MS_MAX);
    await exited;
    clearTimeout(timer);
    if (failure !== undefined) throw failure;
  }

  return new Promise((resolve, reject) => {
    worker.on('message', (message: ToHost) => {
      switch (message.type) {
        case 'listening':
          state = 'listening';
          return resolve({ url: message.url, areKeysEstablished: () => are_keys_established, updateTopology, close });
        case 'keys_established':
          are_keys_established = true;
          return;
        case 'failed':
          failure = new PhxError(message.code, message.message);
          return void worker.terminate();
        case 'probe':
          return void answer(message.probe);
        case 'log':
          Atomics.sub(lines_waiting, 0, 1);
          return hooks.logger[message.level](message.fields, message.text);
      }
    });
    worker.on('error', (error) => {
      failure = toError(error);
    });
    worker.once('exit', (code) => {
      clearInterval(poll);
      const error = failure ?? new Error(`the gateway's thread exited with code ${code}`);
      if (state === 'starting') reject(error);
      else if (state === 'listening') hooks.onFatal(error);
    });
  });
}

function probeAnswerer({ registry, health, ready }: GatewayHooks, send: (message: ToThread) => void) {
  const page = new MetricsPage(registry);
  const probes = { health, ready, metrics: () => page.text() };
  return async (probe: keyof Probes): Promise<void> => {
    try {
      send({ type: 'answer', probe, value: await probes[probe]() });
    } catch (error) {
      send({ type: 'answer', probe, value: toError(error) });
    }
  };
}

function topologyUpdater(
  read: GatewayHooks['topology'],
  first: unknown,
  send: (message: ToThread) => void,
): () => void {
  let sent = JSON.stringify(first);
  return () => {
    if (typeof read !== 'function') return;
    const topology = plainTopology(read());
    const text = JSON.stringify(topology);
    if (text !== sent) send({ type: 'topology', topology });
    sent = text;
  };
}

/** Drops the other members of a store's view, which cannot be sent to a thread. */
function plainTopology({ topic_id, stores, catalog_store, removed_stores }: Topology): Topology {
  const plain_stores = stores.map(({ store_id, addrs, scale }) => ({ store_id, addrs, scale }));
  return { topic_id, stores: plain_stores, catalog_store, removed_stores };
}
