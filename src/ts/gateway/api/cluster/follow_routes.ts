/** The routes of continuous backups. They show every message, so they need `admin` on all queues. */
import { LogSource } from '../../../backup/log_source.js';
import type { Mark, MarkRequest } from '../../../backup/mark.js';
import { encodeValues } from '../../../protocol/backup.js';
import { type Call, type Route, route } from '../route.js';
import { Type } from '../schema.js';
import { backupProblem, storesToBackUp } from './backup_stores.js';
import { takeMark } from './take_mark.js';

const BYTES_TYPE = 'application/octet-stream';
const GROUPS_MAX = 4_096;
const ACCESS = { right: 'admin', on_queue: false } as const;

const count = (description: string) => Type.Integer({ minimum: 0, maximum: Number.MAX_SAFE_INTEGER, description });
const PIN = Type.String({ pattern: '^[\\w-]{1,64}$', description: "The id of the follower's pin, which it chooses." });
const GROUP = { id: count('The store.'), group: count('The Paxos group.') };
const FROM = count('The first instance that the follower has not read.');
const CUT = Type.Object({
  instance: count('The last instance.'),
  chain: count('The checksum of the values up to it.'),
});

const MARK_ROUTE = route({
  method: 'POST',
  url: '/v1/backup/marks',
  name: 'takeBackupMark',
  summary: 'Take a mark for a continuous backup, and pin the log',
  access: ACCESS,
  body: Type.Object({
    pin: Type.Optional(PIN),
    positions: Type.Optional(
      Type.Array(Type.Object({ ...GROUP, from: FROM }), {
        maxItems: GROUPS_MAX,
        description: 'Where the pin begins in each Paxos group. Without it, a new pin begins at the end of each log.',
      }),
    ),
    stored_ms: Type.Optional(
      count("The `began_ms` of the newest mark that the follower has stored, for the cluster's status."),
    ),
  }),
  replies: {
    200: Type.Object({
      began_ms: count('The mark has everything that was acknowledged before this time, in milliseconds since 1970.'),
      ended_ms: count('It has nothing that was requested after this time.'),
      level: count('The lowest feature level of the Paxos groups.'),
      groups: Type.Array(
        Type.Object({
          ...GROUP,
          cluster: Type.String({ description: "The name of the store's replica set." }),
          first_cut: CUT,
          second_cut: CUT,
        }),
      ),
    }),
  },
  handle: (call) => orProblem(call, markFor(call, call.body)),
});

const VALUES_ROUTE = route({
  method: 'POST',
  url: '/v1/backup/values',
  name: 'readBackupValues',
  summary: 'Read Paxos values for a continuous backup',
  access: ACCESS,
  body: Type.Object({
    ranges: Type.Array(Type.Object({ ...GROUP, from: FROM, through: count("The instance of a mark's second cut.") }), {
      minItems: 1,
      maxItems: GROUPS_MAX,
    }),
  }),
  replies: {
    200: Type.String({
      format: 'binary',
      description:
        'One page for each of the first ranges, about 4 MiB in all. Each page, and each value in it, has a u32 length and its bytes. ' +
        'A page may lack the end of its range. It is empty if the nodes no longer have the start of that range.',
    }),
  },
  reply_type: BYTES_TYPE,
  async handle(call) {
    const pages = await orProblem(call, logSourceOf(call).read(call.body.ranges));
    await call.exchange.replyInParts(BYTES_TYPE, [encodeValues(pages)]);
  },
});

const UNPIN_ROUTE = route({
  method: 'DELETE',
  url: '/v1/backup/pins/:pin',
  name: 'deleteBackupPin',
  summary: 'Stop keeping the log for a continuous backup',
  access: ACCESS,
  params: Type.Object({ pin: PIN }),
  replies: { 204: null },
  handle: (call) => logSourceOf(call).unpin(call.params.pin),
});

const RETIRE_ROUTE = route({
  method: 'POST',
  url: '/v1/backup/retire',
  name: 'retireBackup',
  summary: 'Stop warning of a stopped continuous backup, until a follower reports again',
  access: ACCESS,
  body: Type.Object({}),
  replies: { 204: null },
  handle: async ({ client, exchange }) => client.restore.retireBackup(await exchange.beginChange()),
});

/** The routes of continuous backups. */
export const FOLLOW_ROUTES: readonly Route[] = [MARK_ROUTE, VALUES_ROUTE, UNPIN_ROUTE, RETIRE_ROUTE];

function markFor(call: Call, request: MarkRequest): Promise<Mark> {
  const { backup_rpc: rpc, client, clock, exchange } = call;
  const stores = () => storesToBackUp(call);
  return takeMark(
    { stores, moves: client.moves, rpc, environment: clock.environment, signal: exchange.signal },
    request,
  );
}

function logSourceOf(call: Call): LogSource {
  const { sets } = storesToBackUp(call);
  return new LogSource({ sets, rpc: call.backup_rpc, environment: call.clock.environment });
}

function orProblem<Result>({ exchange }: Call, work: Promise<Result>): Promise<Result> {
  return work.catch((error: unknown) => {
    throw backupProblem(error, exchange.signal);
  });
}
