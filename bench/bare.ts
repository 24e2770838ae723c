/**
 * `npm run bench -- bare`: the throughput ceiling of this machine for replicated, synced writes. Three processes only
 * forward bytes and sync them, without Paxos, queues, validation or HTTP parsing. A request is answered once two of the
 * three have synced it.
 */
import { fork } from 'node:child_process';
import { once } from 'node:events';
import { connect } from 'node:net';
import { fileURLToPath } from 'node:url';
import { requestOf } from './bare/messages.js';
import { BareCaller } from './common/bare_callers.js';
import { type CallStats, measureClosedLoop, measureOpenLoop } from './common/calls.js';
import { withCleanup, withFolder } from './common/cleanup.js';
import type { Options } from './common/options.js';
import { progress } from './common/output.js';
import { runSubject } from './common/report.js';
import type { Row } from './common/row.js';
import type { WatchedServer } from './common/usage.js';

const SERVER = fileURLToPath(new URL('./bare/server.js', import.meta.url));
const FOLLOWERS = 2;
/** With `--rate`, items are batched into this many requests per second, like a producer whose requests take 2 ms. */
const REQUESTS_PER_S = 500;
/** With `--rate`, requests rotate over this many connections, so this many can be in flight while the disk stalls. */
const CONNECTIONS = 100;
/** The bare servers do not count the bytes that they write. */
const UNCOUNTED = { written_per_payload_byte: null };
const SUCCESS = Promise.resolve(true);

await runSubject(
  {
    subject: 'bare',
    about: 'Measures the ceiling of this machine with three processes that only forward bytes and sync them.',
    options: { size: '100', concurrency: '1,10,100', window: '100,1000,10000', rate: '', grow: '', seconds: '4' },
  },
  measure,
);

interface Load {
  readonly name: string;
  /** Items in flight; 0 for an open loop, which sends at a fixed rate. */
  readonly concurrency: number;
  readonly payload_bytes: number;
  /** Items per request. */
  readonly items: number;
  readonly connections: number;
}

async function measure(options: Options): Promise<Row[]> {
  const rows: Row[] = [];
  for (const payload_bytes of options.numbers('size')) {
    for (const load of loadsOf(options, payload_bytes)) {
      const { concurrency } = load;
      const name = options.flag('grow') ? `${load.name}, growing` : load.name;
      progress(`bare: ${payload_bytes} B, ${name}${concurrency === 0 ? '' : ` ${concurrency}`}`);
      const row = { subject: 'bare', engine: 'portable', case: name, payload_bytes, concurrency } as const;
      rows.push({ ...row, ...(await measureLoad(options, load)), ...UNCOUNTED });
    }
  }
  return rows;
}

function loadsOf(options: Options, payload_bytes: number): Load[] {
  return [
    ...options.numbers('concurrency').map((callers) => {
      return { name: 'single', concurrency: callers, payload_bytes, items: 1, connections: callers };
    }),
    // A window is a number of items in flight. One request carries them all, and the next request waits for its reply.
    ...options.numbers('window').map((items) => {
      return { name: 'window', concurrency: items, payload_bytes, items, connections: 1 };
    }),
    ...options.numbers('rate').map((rate) => {
      const items = Math.ceil(rate / REQUESTS_PER_S);
      return { name: `${rate}/s`, concurrency: 0, payload_bytes, items, connections: CONNECTIONS };
    }),
  ].filter(({ items, connections }) => items * connections > 0);
}

function measureLoad(options: Options, { concurrency, payload_bytes, items, connections }: Load): Promise<CallStats> {
  const request = requestOf(items, payload_bytes);
  return withServers(request.length, options.flag('grow'), async (port, servers) => {
    const clients = Array.from({ length: connections }, () => {
      return { caller: new BareCaller(connect({ port, host: '127.0.0.1', noDelay: true }), request), last: SUCCESS };
    });
    const call = (number: number): Promise<boolean> => {
      const client = clients[number % connections];
      if (client === undefined) return Promise.resolve(false);
      // Each connection has one request in flight at a time.
      client.last = client.last.then(() => client.caller.add());
      return client.last;
    };
    const calls = { seconds: options.number('seconds'), items, payload_bytes, servers, call };
    const metrics = await (concurrency === 0
      ? measureOpenLoop({ ...calls, calls_per_s: options.number('rate') / items })
      : measureClosedLoop({ ...calls, callers: connections }));
    for (const { caller } of clients) caller.close();
    return metrics;
  });
}

/**
 * Starts the three servers, and calls `use` with the port of the leader. If `grows`, the servers append to their files
 * instead of overwriting preallocated blocks.
 */
function withServers<T>(
  request_bytes: number,
  grows: boolean,
  use: (port: number, servers: WatchedServer[]) => Promise<T>,
): Promise<T> {
  return withFolder(async (folder) => {
    const servers: WatchedServer[] = [];
    const ends: (() => Promise<void>)[] = [];
    const start = async (followers: readonly number[]): Promise<number> => {
      const child = fork(SERVER, [folder, ...[request_bytes, grows, ...followers].map(String)]);
      const exited = once(child, 'exit');
      servers.push({ pid: child.pid ?? null, writtenBytes: async () => 0 });
      ends.push(async () => {
        if (child.connected) child.disconnect();
        await exited;
      });
      const [port] = await once(child, 'message');
      return port;
    };
    return withCleanup(
      () => Promise.all(ends.map((end) => end())),
      async () => {
        const ports: number[] = [];
        for (let follower = 0; follower < FOLLOWERS; follower += 1) ports.push(await start([]));
        return use(await start(ports), servers);
      },
    );
  });
}
