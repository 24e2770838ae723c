/**
 * `npm run bench -- bare`: what the machine gives three processes that only pass bytes on and sync them, as a limit for all who do more.
 * There is no Paxos, no queue, no check and no HTTP: a request is answered once it is on two of the three disks.
 */
import { fork } from 'node:child_process';
import { once } from 'node:events';
import { connect } from 'node:net';
import { fileURLToPath } from 'node:url';
import { requestOf } from './bare/messages.js';
import { BareCaller } from './common/bare_callers.js';
import { type CallFigures, closedCalls, openCalls } from './common/calls.js';
import { withCleanup, withFolder } from './common/cleanup.js';
import type { Options } from './common/options.js';
import { runSubject } from './common/report.js';
import type { Row } from './common/row.js';
import type { WatchedServer } from './common/usage.js';
import { progress } from './storage/report.js';

const SERVER = fileURLToPath(new URL('./bare/server.js', import.meta.url));
const FOLLOWERS = 2;
/**
 * At a rate, items go in so many requests a second, as they gather in a producer whose requests are answered after 2 ms, one after the
 * other.
 */
const REQUESTS_PER_S = 500;
/** They have so many connections in turn: so many may wait, as long as the disk stands still. */
const CONNECTIONS = 100;
/** Nobody counts what they write. */
const UNCOUNTED = { written_per_payload_byte: null };
const TAKEN = Promise.resolve(true);

await runSubject(
  {
    subject: 'bare',
    about:
      'What three processes reach that only pass bytes on and sync them: the limit of this machine for replicated items.',
    options: { size: '100', concurrency: '1,10,100', window: '100,1000,10000', rate: '', grow: '', seconds: '4' },
  },
  measure,
);

interface Load {
  readonly name: string;
  /** 0: it is an open one. */
  readonly concurrency: number;
  readonly payload_bytes: number;
  /** Of a request. */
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
      rows.push({ ...row, ...(await figuresOf(options, load)), ...UNCOUNTED });
    }
  }
  return rows;
}

function loadsOf(options: Options, payload_bytes: number): Load[] {
  return [
    ...options.numbers('concurrency').map((callers) => {
      return { name: 'single', concurrency: callers, payload_bytes, items: 1, connections: callers };
    }),
    // All that is under way in one request, and the next one when that is answered.
    ...options.numbers('window').map((items) => {
      return { name: 'window', concurrency: items, payload_bytes, items, connections: 1 };
    }),
    ...options.numbers('rate').map((rate) => {
      const items = Math.ceil(rate / REQUESTS_PER_S);
      return { name: `${rate}/s`, concurrency: 0, payload_bytes, items, connections: CONNECTIONS };
    }),
  ].filter(({ items, connections }) => items * connections > 0);
}

function figuresOf(options: Options, { concurrency, payload_bytes, items, connections }: Load): Promise<CallFigures> {
  const request = requestOf(items, payload_bytes);
  return withServers(request.length, options.flag('grow'), async (port, servers) => {
    const clients = Array.from({ length: connections }, () => {
      return { caller: new BareCaller(connect({ port, host: '127.0.0.1', noDelay: true }), request), last: TAKEN };
    });
    const call = (number: number): Promise<boolean> => {
      const client = clients[number % connections];
      if (client === undefined) return Promise.resolve(false);
      // One after the other on a connection.
      client.last = client.last.then(() => client.caller.add());
      return client.last;
    };
    const calls = { seconds: options.number('seconds'), items, payload_bytes, servers, call };
    const figures = await (concurrency === 0
      ? openCalls({ ...calls, calls_per_s: options.number('rate') / items })
      : closedCalls({ ...calls, callers: connections }));
    for (const { caller } of clients) caller.close();
    return figures;
  });
}

/** Calls `use` with the port of the one that leads. */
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
