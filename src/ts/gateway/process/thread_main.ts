/** The entry point of a gateway's worker thread. An uncaught error ends the thread, and the host reports it. */
import { parentPort, workerData } from 'node:worker_threads';
import {
  type LogFields,
  type Logger,
  type LogLevel,
  type LogMethod,
  SILENT_LOGGER,
  withPlainValues,
} from '../../common/logger.js';
import { assert, PhxError } from '../../errors.js';
import type { Topology } from '../../store_client/queues/connection.js';
import { warnOfOpenStores } from './exposure.js';
import { type GatewayHost, startHostedGateway } from './hosted_gateway.js';
import type { Probes, ThreadData, ToHost, ToThread } from './thread_messages.js';

/** Further lines are dropped while the host has this many to write. */
const LINES_WAITING_MAX = 1_000;

assert(parentPort !== null, 'this file runs in a worker thread');
const port = parentPort;
const { settings, topology: first_topology, lines_waiting }: ThreadData = workerData;
const send = (message: ToHost): void => port.postMessage(message);

/** The questions that the host has not answered yet. Concurrent requests share one. */
const questions = new Map<keyof Probes, { answer: Promise<unknown>; settle(value: unknown): void }>();
let pushed_topology: Topology | undefined;
let dropped_lines = 0;

async function ask<Probe extends keyof Probes>(probe: Probe): Promise<Probes[Probe]> {
  if (!questions.has(probe)) {
    let settle: (value: unknown) => void = () => undefined;
    const answer = new Promise((resolve) => {
      settle = resolve;
    });
    questions.set(probe, { answer, settle });
    send({ type: 'probe', probe });
  }
  const value = await questions.get(probe)?.answer;
  if (value instanceof Error) throw value;
  return value as Probes[Probe];
}

function logMethod(level: LogLevel): LogMethod {
  return (first: LogFields | string, text: string = ''): void => {
    if (Atomics.load(lines_waiting, 0) >= LINES_WAITING_MAX) {
      dropped_lines += 1;
      return;
    }
    const line = typeof first === 'string' ? { fields: {}, text: first } : { fields: withPlainValues(first), text };
    if (dropped_lines > 0) line.fields = { ...line.fields, dropped_lines };
    dropped_lines = 0;
    Atomics.add(lines_waiting, 0, 1);
    send({ type: 'log', level, ...line });
  };
}

async function openTopology(): Promise<Pick<GatewayHost, 'topology' | 'pubs'>> {
  if ('stores' in first_topology) return { topology: () => pushed_topology ?? first_topology };
  const { watchFileTopology } = await import('./file_topology.js');
  // The host watches the same files, and logs their problems.
  return watchFileTopology(first_topology, SILENT_LOGGER);
}

const logger: Logger = {
  debug: logMethod('debug'),
  info: logMethod('info'),
  warn: logMethod('warn'),
  error: logMethod('error'),
};
const probes = { health: () => ask('health'), ready: () => ask('ready'), metrics: () => ask('metrics') };
const starting = openTopology().then(async (source) => {
  const gateway = await startHostedGateway(settings, { ...source, ...probes, logger });
  warnOfOpenStores(gateway.keys, { topology: source.topology, tls: settings.peer_tls }, logger);
  return gateway;
});

port.on('message', async (message: ToThread) => {
  if (message.type === 'topology') {
    pushed_topology = message.topology;
  } else if (message.type === 'answer') {
    questions.get(message.probe)?.settle(message.value);
    questions.delete(message.probe);
  } else {
    await (await starting).close();
    // In a worker, this ends only the thread.
    process.exit(0);
  }
});

try {
  const { url, keys } = await starting;
  send({ type: 'listening', url });
  void keys.established.then(() => send({ type: 'keys_established' }));
} catch (error) {
  // An error loses its class on the way to the host.
  if (!(error instanceof PhxError)) throw error;
  send({ type: 'failed', code: error.code, message: error.message });
}
