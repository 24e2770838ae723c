/** The routes that move partitions between the stores of a cluster that `phxqueue serve` runs. */

import type { MovesResponse } from '../../../protocol/messages.js';
import { checkArgument, checkInteger, QueueError } from '../../../protocol/queues/errors.js';
import type { ArgumentsOf } from '../../../protocol/queues/methods.js';
import { MOVE_BYTES_PER_S, MOVE_PHASES } from '../../../protocol/queues/placement.js';
import { STORES_MAX } from '../../../protocol/store_list.js';
import { QueueParams } from '../fields.js';
import { type Call, type Route, route } from '../route.js';
import { type Static, Type } from '../schema.js';

const ADMIN = { right: 'admin', on_queue: false } as const;
const OPTIONS = Type.AllOptional({
  bytes_per_s: Type.Integer({
    minimum: MOVE_BYTES_PER_S.min,
    maximum: Number.MAX_SAFE_INTEGER,
    description:
      `The rate at which each move copies its backlog. The default is ${MOVE_BYTES_PER_S.usual}. ` +
      'A given rate also applies to the unfinished moves in the reply.',
  }),
  dry_run: Type.Boolean({ description: 'Only plans and checks the moves.' }),
});
const Move = Type.Object(
  {
    id: Type.Integer({ description: '0 for a planned move.' }),
    queue: Type.String(),
    partition: Type.Integer(),
    from: Type.Integer(),
    to: Type.Integer(),
    phase: Type.Enum(MOVE_PHASES),
    copied_bytes: Type.Integer(),
    total_bytes: Type.Integer(),
    bytes_per_s: Type.Integer({ description: 'The rate at which the move copies its backlog.' }),
    problem: Type.Optional(Type.String({ description: 'Why the last step failed. The step is repeated.' })),
  },
  { title: 'Move' },
);
const Moves = Type.Object({
  moves: Type.Array(Move),
  left_out: Type.Optional(
    Type.Integer({
      description: 'The moves beyond the limit of 1,000. Repeat the request once the others have ended.',
    }),
  ),
  started_empty: Type.Optional(
    Type.Array(Type.Integer(), {
      description: 'With `accept_loss`: the partitions that have started empty, or that would do so without `dry_run`.',
    }),
  ),
});
const ids = (description: string) => Type.Array(Type.Integer(), { description });
const Cancellation = Type.Object({
  cancelled: ids('The moves that are ending. Their partitions stay in their sources, unless those are lost.'),
  switched: ids('The moves that had switched, and therefore end in their targets.'),
  not_found: ids('The ids that no unfinished move has.'),
});

/** A move, as the routes of this file show it. */
export type MoveJson = Static<typeof Move>;
/** The reply of the routes that start or list moves. */
export type MovesJson = Static<typeof Moves>;

/** The reply of the route that cancels several moves. */
export type CancellationJson = Static<typeof Cancellation>;

/** The routes of this file. */
export const MOVE_ROUTES: readonly Route[] = [
  route({
    method: 'POST',
    url: '/v1/queues/:queue/move',
    name: 'moveQueue',
    summary: "Spread a queue's partitions evenly over some stores",
    access: { right: 'admin', on_queue: true },
    params: QueueParams,
    body: Type.Object({
      stores: Type.Array(Type.Integer({ minimum: 1, maximum: 2 ** 31 - 1 }), { minItems: 1, maxItems: STORES_MAX }),
      accept_loss: Type.Optional(
        Type.Boolean({ description: 'Starts the partitions empty whose data a restore has lost.' }),
      ),
      ...OPTIONS,
    }),
    replies: { 200: Moves },
    handle: ({ params: { queue }, body, ...call }) => start(call, { ...body, queue }),
  }),
  route({
    method: 'POST',
    url: '/v1/cluster/stores/:id/drain',
    name: 'drainStore',
    summary: 'Move all partitions of a store to the other stores. Give it the weight 0 first',
    access: ADMIN,
    params: Type.Object({ id: Type.String({ pattern: '^[1-9][0-9]{0,8}$', description: 'The id of a store.' }) }),
    body: Type.Object(OPTIONS),
    replies: { 200: Moves },
    handle: ({ params: { id }, body, ...call }) => start(call, { ...body, drained_store: Number(id) }),
  }),
  route({
    method: 'POST',
    url: '/v1/cluster/rebalance',
    name: 'rebalance',
    summary: 'Make the fewest moves after which the partitions match the weights of the stores',
    access: ADMIN,
    body: Type.Object(OPTIONS),
    replies: { 200: Moves },
    handle: ({ body, ...call }) => start(call, body),
  }),
  route({
    method: 'POST',
    url: '/v1/cluster/stores/confirm',
    name: 'confirmStores',
    summary: 'Let a restored store 1 serve without the stores that do not answer',
    access: ADMIN,
    replies: { 204: null },
    handle: async ({ client, exchange }) => client.moves.confirmStores(await exchange.beginChange()),
  }),
  route({
    method: 'GET',
    url: '/v1/cluster/moves',
    name: 'listMoves',
    summary: 'List the unfinished moves of the queues that the key may move',
    access: { right: 'any', on_queue: false, lists: 'admin' },
    replies: { 200: Moves },
    async handle({ client, caller, exchange }) {
      const { moves } = movesJson(await client.moves.list(0, { signal: exchange.signal }));
      return { moves: moves.filter(({ queue }) => caller.may('admin', queue)) };
    },
  }),
  route({
    method: 'DELETE',
    url: '/v1/cluster/moves/:id',
    name: 'cancelMove',
    summary: 'Cancel a move that has not switched yet',
    access: ADMIN,
    params: Type.Object({ id: Type.String({ pattern: '^[1-9][0-9]{0,15}$', description: 'The id of a move.' }) }),
    query: Type.Object({
      force: Type.Optional(
        Type.Boolean({ default: false, description: 'Ends the move although one of its stores is lost.' }),
      ),
    }),
    replies: { 204: null },
    async handle({ client, params, query, exchange }) {
      checkInteger('id', Number(params.id), 1);
      return client.moves.cancel(Number(params.id), query.force === true, await exchange.beginChange());
    },
  }),
  route({
    method: 'POST',
    url: '/v1/cluster/moves/cancel',
    name: 'cancelMoves',
    summary: 'Cancel several moves, or all of them',
    access: ADMIN,
    body: Type.Object(
      Type.AllOptional({
        ids: Type.Array(Type.Integer({ minimum: 1, maximum: Number.MAX_SAFE_INTEGER }), {
          minItems: 1,
          maxItems: 1_000,
        }),
        all: Type.Boolean({ description: 'Cancels every unfinished move. Give either this or `ids`.' }),
        force: Type.Boolean({ description: 'Ends the moves although one of their stores is lost.' }),
      }),
    ),
    replies: { 200: Cancellation },
    async handle({ client, body: { ids, all = false, force = false }, exchange }) {
      checkArgument(all === (ids === undefined), 'give either ids or all');
      const { cancelled, switched } = await client.moves.cancelMany(ids ?? 'all', force, await exchange.beginChange());
      const found = new Set([...cancelled, ...switched]);
      return { cancelled, switched, not_found: [...new Set(ids)].filter((id) => !found.has(id)) };
    },
  }),
];

async function start(
  { client, topology, exchange }: Omit<Call, 'params' | 'body'>,
  request: ArgumentsOf<'StartMoves'>,
): Promise<MovesJson> {
  const options = await exchange.beginChange();
  // Nothing there would stop a store that is restored alone from serving a partition that has left it.
  if (topology().catalog_store === undefined)
    throw new QueueError('defined_in_files', 'partitions move only in a cluster that "phxqueue serve" runs');
  const reply = await client.moves.start(request, options);
  return { ...movesJson(reply), ...(request.accept_loss && { started_empty: reply.started_empty }) };
}

function movesJson({ moves, left_out }: MovesResponse): MovesJson {
  const listed = moves.flatMap(({ move, phase, problem, copied_bytes, total_bytes }): MoveJson[] => {
    if (move === undefined) return [];
    const { id, queue, index: partition, from_store: from, to_store: to, bytes_per_s } = move;
    const known_phase = MOVE_PHASES.find((each) => each === phase) ?? 'copying';
    return [
      {
        id,
        queue,
        partition,
        from,
        to,
        phase: known_phase,
        copied_bytes,
        total_bytes,
        bytes_per_s,
        ...(problem !== '' && { problem }),
      },
    ];
  });
  return { moves: listed, ...(left_out > 0 && { left_out }) };
}
