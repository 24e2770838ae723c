/**
 * `Backfill` fetches from peers the log entries that a received checkpoint needs but the local log lacks (the gap). In
 * a checkpoint, `own_through` is the last instance that the replica applied itself, rather than received in that
 * checkpoint. The replica's own log entries after `own_through` may hold values that were never chosen.
 */
import test, { type ExecutionContext } from 'ava';
import { PhxError } from '../../../src/ts/errors.js';
import { encodeConfigurations } from '../../../src/ts/paxos/checkpoint/members_format.js';
import { CheckpointStore } from '../../../src/ts/paxos/checkpoint/store.js';
import { ballotFrom } from '../../../src/ts/paxos/core/ballot.js';
import type { AcceptedEntry } from '../../../src/ts/paxos/core/types.js';
import { BACKFILL_RETRY_MS, Backfill } from '../../../src/ts/paxos/state_transfer/backfill.js';
import { type Gap, recordOf, restoreGroup } from '../../../src/ts/paxos/storage/records.js';
import { type LogEngine, RecordKind } from '../../../src/ts/wal/engine.js';
import { like } from '../../support/like.js';
import { until, untilFound } from '../../support/waiting.js';
import { append, folderInMemory, open } from '../../wal/fixture.js';
import { INITIAL_CONFIGURATION, INITIAL_GROUP_STATE } from '../bootstrap/initial_state.js';

const GROUP = 0;
const SEGMENT_BYTES = 64 * 1024;
const BALLOT = ballotFrom(513);

function chosen(instance: number): AcceptedEntry {
  return { instance, ballot: BALLOT, value: Buffer.from(`chosen ${instance}`) };
}

function chosenFrom(from: number, count: number): AcceptedEntry[] {
  return Array.from({ length: count }, (_, i) => chosen(from + i));
}

/**
 * A replica that applied instances 1 to 3, accepted values for 4 to 7 that were not chosen, and received a checkpoint
 * at instance 10.
 */
class Replica {
  readonly requests: [number, number, boolean][] = [];
  readonly failures: unknown[] = [];
  /** Instances for which `shouldWrite` returns false. */
  readonly skipped = new Set<number>();
  done = 0;
  refusal: PhxError | null = null;
  /** The room of a full disk, or null if the disk has space. */
  room_bytes: number | null = null;
  readonly log: LogEngine;

  private constructor(log: LogEngine) {
    this.log = Object.create(log, {
      low_on_space: { get: () => this.room_bytes !== null },
      reserve: { get: () => ({ room_bytes: this.room_bytes }) },
      append: {
        value: (...[records, done]: Parameters<LogEngine['append']>) => {
          if (this.refusal !== null) throw this.refusal;
          log.append(records, done);
        },
      },
    });
  }

  static async start(t: ExecutionContext): Promise<Replica> {
    const log = await open(t, 'portable', folderInMemory(t), { segment_bytes: SEGMENT_BYTES });
    const own = Array.from({ length: 7 }, (_, i) => i + 1).map((instance) => {
      const value = Buffer.from(instance <= 3 ? `chosen ${instance}` : `never chosen ${instance}`);
      return recordOf(GROUP, { type: 'entry', instance, ballot: ballotFrom(257), chosen_through: 3, value });
    });
    await append(log, ...own);
    await new CheckpointStore(log).write(GROUP, {
      instance: 10,
      // `chain` is the running checksum of all applied values, which replicas compare to detect divergence.
      chain: 0,
      // `first_needed` is the oldest log entry that the state machine rereads after a restore.
      first_needed: 2,
      first_retained: 2,
      own_through: 3,
      configurations: encodeConfigurations([INITIAL_CONFIGURATION]),
      state: [Buffer.from('state')],
      retention: [],
    });
    return new Replica(log);
  }

  async restore(): Promise<{ gap: Gap | null; indexed: string[] }> {
    const indexed: string[] = [];
    const { gap } = await restoreGroup(this.log, new CheckpointStore(this.log), GROUP, INITIAL_GROUP_STATE, {
      restore: () => undefined,
      reindex: (_instance, value) => void indexed.push(Buffer.from(value).toString()),
      restored: () => void indexed.push('restored'),
      apply: () => undefined,
    });
    return { gap, indexed };
  }

  async backfill(): Promise<Backfill> {
    const { gap } = await this.restore();
    if (gap === null) throw new Error('expected a gap');
    return new Backfill({
      log: this.log,
      group: GROUP,
      gap,
      fetch: (from, through, is_retry) => this.requests.push([from, through, is_retry]),
      shouldWrite: ({ instance }) => !this.skipped.has(instance),
      onDone: () => {
        this.done += 1;
      },
      onFailure: (error) => this.failures.push(error),
    });
  }
}

test('fetches missing entries in batches, and does not need them again after a restart', async (t) => {
  const replica = await Replica.start(t);
  const backfill = await replica.backfill();
  t.is(backfill.remaining, 7, 'instances with an unconfirmed accepted value are missing too');
  backfill.tick(0);
  t.deepEqual(replica.requests, [[4, 10, false]]);
  backfill.onLearn(chosenFrom(4, 3), 1);
  t.deepEqual(replica.requests[1], [7, 10, false], 'the next batch is requested during the write');
  const state = { kind: RecordKind.state, group: GROUP, instance: 9, body: [Buffer.from('write barrier')] };
  await append(replica.log, state);
  // A restart at this point resumes after the first batch.
  t.deepEqual((await replica.restore()).gap, { from: 7, through: 10 });
  backfill.onLearn(chosenFrom(7, 9), 2);
  await until('the backfill is done', () => replica.done === 1);
  const { gap, indexed } = await replica.restore();
  t.is(gap, null);
  t.deepEqual(indexed, [...[2, 3, 4, 5, 6, 7, 8, 9, 10].map((instance) => `chosen ${instance}`), 'restored']);
  t.is(replica.log.bounds(GROUP)?.last, 10, 'entries after the checkpoint are left to the core');
});

test('splits a reply that exceeds a segment into several appends', async (t) => {
  const replica = await Replica.start(t);
  const backfill = await replica.backfill();
  backfill.tick(0);
  const large = chosenFrom(4, 7).map((entry) => ({ ...entry, value: Buffer.alloc(SEGMENT_BYTES / 4, 'x') }));
  backfill.onLearn(large, 0);
  await until('the backfill is done or has failed', () => replica.failures.length > 0 || replica.done === 1);
  t.deepEqual(replica.failures, []);
  t.is((await replica.restore()).gap, null);
});

test('repeats the fetch after a lost, empty or non-consecutive reply', async (t) => {
  const replica = await Replica.start(t);
  const backfill = await replica.backfill();
  backfill.tick(0);
  backfill.onLearn([], 0);
  backfill.onLearn(chosenFrom(5, 2), 0);
  backfill.tick(BACKFILL_RETRY_MS - 1);
  t.is(replica.requests.length, 1);
  backfill.tick(BACKFILL_RETRY_MS);
  t.deepEqual(replica.requests, [
    [4, 10, false],
    [4, 10, true],
  ]);
  backfill.onLearn([chosen(4), chosen(6)], BACKFILL_RETRY_MS);
  t.deepEqual(replica.requests[2], [5, 10, false]);
});

test('retries on a full disk, and reports a failed disk as fatal', async (t) => {
  const replica = await Replica.start(t);
  const backfill = await replica.backfill();
  replica.refusal = new PhxError('LOG_FULL', 'the disk is full', { retryable: true });
  backfill.tick(0);
  backfill.onLearn(chosenFrom(4, 7), 0);
  await untilFound('the fetch is repeated', () => {
    backfill.tick(BACKFILL_RETRY_MS);
    return replica.requests[1];
  });
  t.deepEqual(replica.failures, []);
  replica.refusal = new PhxError('LOG_POISONED', 'the disk is gone');
  backfill.onLearn(chosenFrom(4, 7), BACKFILL_RETRY_MS);
  like(t, await untilFound('the failure is reported', () => replica.failures[0]), { code: 'LOG_POISONED' });
  t.is(replica.done, 0);
});

test('uses the reserve of a full disk only if the rest of the gap leaves half of it', async (t) => {
  const replica = await Replica.start(t);
  const backfill = await replica.backfill();
  replica.room_bytes = 600;
  backfill.onLearn(chosenFrom(4, 1), 0);
  t.is(backfill.remaining, 7);
  replica.room_bytes = 1_200;
  backfill.onLearn(chosenFrom(4, 7), 0);
  await until('the gap is closed', () => replica.done === 1);
});

test('neither fetches nor reports after close', async (t) => {
  const replica = await Replica.start(t);
  const backfill = await replica.backfill();
  backfill.onLearn(chosenFrom(4, 7), 0);
  backfill.close();
  await until('all entries are received', () => backfill.remaining === 0);
  backfill.tick(10_000);
  t.deepEqual([replica.done, replica.requests], [0, []]);
});

test('ignores a reply that arrives after it was closed', async (t) => {
  const replica = await Replica.start(t);
  const backfill = await replica.backfill();
  backfill.tick(0);
  backfill.close();
  backfill.onLearn(chosenFrom(4, 3), 1);
  t.is(backfill.next, 4);
});
