/** Tests where leadership moves when links between replicas are cut. Replica N begins as the leader of group N - 1. */
import test from 'ava';
import { SILENT_LOGGER } from '../../../src/ts/common/diagnostics/logger.js';
import { PhxError } from '../../../src/ts/errors.js';
import { RetCode } from '../../../src/ts/protocol/ret_code.js';
import { LinkWatch } from '../../../src/ts/replica/leadership/link_watch.js';
import { like } from '../../support/like.js';

interface Faults {
  /** The cut links, such as "12". */
  readonly cut: readonly string[];
  /** The cut links are only slow, and a call over one takes this long. */
  readonly slow_ms?: number;
  /** Late replies to heartbeats still cross the cut links. */
  readonly has_late_replies?: boolean;
  readonly full?: number;
  readonly slow_disk?: number;
  readonly declining?: number;
  /** A replica whose release lacks the method `Reach`. */
  readonly old?: number;
}

function network(
  size: number,
  { cut, slow_ms = Number.POSITIVE_INFINITY, has_late_replies, full, slow_disk, declining, old }: Faults,
) {
  const replicas = Array.from({ length: size }, (_, index) => ({ id: index + 1, host: '', paxos_port: 0 }));
  const state = { leaders: replicas.map(({ id }) => id), calls: 0, transfers: 0, now_ms: 0 };
  const heartbeat_replies = new Map<number, number>();
  const isUp = (a: number, b: number): boolean => !cut.includes([a, b].sort().join(''));
  const watches: LinkWatch[] = replicas.map(
    ({ id: self }) =>
      new LinkWatch({
        log: {
          self,
          replicas,
          groups: size,
          has_slow_disk: self === slow_disk,
          router: { heartbeat_replies, isDiskFull: (replica) => replica === full },
        },
        leader_transfers: {
          successors: (group) =>
            replicas
              .filter(({ id }) => id !== self && state.leaders[group] === self)
              .map(({ id }) => ({ replica: id, is_eligible: isUp(self, id) })),
          async transfer(group, replica) {
            state.leaders[group] = replica ?? 0;
            state.transfers += 1;
            return true;
          },
        },
        declinesGroups: () => self === declining,
        appendMs: () => null,
        async call({ id }, method, timeout_ms) {
          state.calls += 1;
          if (has_late_replies) heartbeat_replies.set(id, state.calls);
          if (!isUp(self, id) && timeout_ms < slow_ms) throw new PhxError('RPC_TIMEOUT', 'no reply');
          const answer = method === 'Reach' && id !== old ? await watches[id - 1]?.answer() : undefined;
          return { result: answer?.result ?? RetCode.SYS, body: Buffer.concat(answer?.body ?? []) };
        },
        now_ms: () => state.now_ms,
        logger: SILENT_LOGGER,
        onTransfer: () => undefined,
      }),
  );
  const settle = async (): Promise<typeof state> => {
    for (; state.now_ms < 20_000; state.now_ms += 250) await Promise.all(watches.map((watch) => watch.poll()));
    return state;
  };
  return { watches, settle };
}

test('both ends of a cut link transfer their groups to the replica that reaches both', async (t) => {
  const { watches, settle } = network(3, { cut: ['12'] });
  like(t, await settle(), { leaders: [3, 3, 3], transfers: 2 });
  t.true(await watches[2]?.isUnfit(1));
  t.false(await watches[0]?.isUnfit(3));
});

test('transfers nothing if a busy peer takes a second to answer', async (t) => {
  t.is((await network(3, { cut: ['12'], slow_ms: 1_000 }).settle()).transfers, 0);
});

test('transfers nothing if a peer is too busy for any call, but still answers heartbeats', async (t) => {
  t.is((await network(3, { cut: ['12'], has_late_replies: true }).settle()).transfers, 0);
});

test('makes no call while all voters respond', async (t) => {
  like(t, await network(3, { cut: [] }).settle(), { calls: 0 });
});

test('transfers nothing if no replica is a better leader', async (t) => {
  const down = network(3, { cut: ['12', '23'] });
  t.is((await down.settle()).transfers, 0);
  t.false(await down.watches[0]?.isUnfit(3), 'balancing continues while a replica is down');
  t.is((await network(3, { cut: ['12'], full: 3 }).settle()).transfers, 0);
  t.is((await network(3, { cut: ['12'], old: 3 }).settle()).transfers, 0);
  t.is((await network(4, { cut: ['12', '34'] }).settle()).transfers, 0);
});

test('gives no group to a replica with a slow disk', async (t) => {
  t.is((await network(3, { cut: ['12'], slow_disk: 3 }).settle()).transfers, 0);
  t.true(await network(3, { cut: [], slow_disk: 3 }).watches[0]?.isUnfit(3), 'balancing avoids it too');
});

test('skips a replica that is itself behind a cut link', async (t) => {
  like(t, await network(5, { cut: ['12', '34'] }).settle(), { leaders: [5, 5, 5, 5, 5], transfers: 4 });
});

test('a replica that declines groups gets none from balancing, but does from a cut link', async (t) => {
  t.true(await network(3, { cut: [], declining: 3 }).watches[0]?.isUnfit(3));
  like(t, await network(3, { cut: ['12'], declining: 3 }).settle(), { leaders: [3, 3, 3] });
});
