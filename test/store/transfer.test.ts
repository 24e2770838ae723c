// Brings an empty replica up to date step by step: a peer writes a checkpoint and sends it, the replica fetches the log
// entries that hold the retained items, and then restores its state machine.
import test from 'ava';
import { lineLogger } from '../../src/ts/common/diagnostics/logger.js';
import { Checkpointer } from '../../src/ts/paxos/checkpoint/checkpointer.js';
import { CheckpointStore } from '../../src/ts/paxos/checkpoint/store.js';
import { ballotFrom } from '../../src/ts/paxos/core/ballot.js';
import { batchValue, commandsOf } from '../../src/ts/paxos/core/value.js';
import type { Command } from '../../src/ts/paxos/replicated_log.js';
import { Backfill } from '../../src/ts/paxos/state_transfer/backfill.js';
import {
  decodeSnapshotMessage,
  encodeSnapshotMessage,
  type SnapshotMessage,
} from '../../src/ts/paxos/state_transfer/messages.js';
import { SnapshotReceiver, SnapshotSender } from '../../src/ts/paxos/state_transfer/transfer.js';
import { entryOf, type RestoredGroup, recordOf, restoreGroup } from '../../src/ts/paxos/storage/records.js';
import { encodeAdd, encodeCursors } from '../../src/ts/store/host/state/command.js';
import { StoreStateMachine } from '../../src/ts/store/host/state/state_machine.js';
import type { LogEngine } from '../../src/ts/wal/engine.js';
import { INITIAL_CONFIGURATION, INITIAL_GROUP_STATE } from '../paxos/bootstrap/initial_state.js';
import { SHORT_POLL_MS, until } from '../support/waiting.js';
import { append, folderInMemory, open } from '../wal/fixture.js';
import { entriesAfter } from './index_entries.js';
import { addBody, testItem } from './requests.js';
import { trimAll } from './trim_all.js';

const GROUP = 0;
const BALLOT = ballotFrom(257);
const INSTANCES = 60;
/** Small enough that the entries need several batches. */
const LEARN_BYTES_MAX = 2_000;

function commandsIn(value: Uint8Array): Command[] {
  return commandsOf(value).map(({ offset, length }) => ({ bytes: value.subarray(offset, offset + length), offset }));
}

function restored(log: LogEngine, store: CheckpointStore, machine: StoreStateMachine): Promise<RestoredGroup> {
  return restoreGroup(log, store, GROUP, INITIAL_GROUP_STATE, {
    // `retention` is the part of a checkpoint that says which items the replica still retains.
    restore: (snapshot, retention) => machine.restore(GROUP, snapshot, retention),
    reindex: (instance, value) => machine.reindex(GROUP, instance, commandsIn(value)),
    restored: () => machine.restored(GROUP),
    apply: (instance, value) => void machine.apply(GROUP, instance, commandsIn(value)),
  });
}

/** Adds items to two queues in each instance, and acknowledges all but the newest ones. */
async function fill(log: LogEngine, machine: StoreStateMachine, checkpointer: Checkpointer): Promise<void> {
  for (let instance = 1; instance <= INSTANCES; instance += 1) {
    const items = Array.from({ length: instance % 4 }, (_, i) => testItem(`${instance} ${i}`));
    const adds = [3, 8].map((queue_id) => encodeAdd(1, addBody(queue_id, items)));
    // `prev` is the consumer group's acknowledged cursor.
    const updates = [3, 8].map((queue_id) => ({ queue_id, consumer_group: 1, prev: Math.max(1, 3 * instance - 50) }));
    const value = batchValue(BALLOT, instance < 2 ? adds : [...adds, encodeCursors(updates)]);
    await append(
      log,
      recordOf(GROUP, { type: 'entry', instance, ballot: BALLOT, chosen_through: instance - 1, value }),
    );
    machine.apply(GROUP, instance, commandsIn(value));
    checkpointer.applied(GROUP, instance, value.length, 1);
  }
}

test('an empty replica receives a checkpoint and its entries, and reaches the same state', async (t) => {
  const log = await open(t, 'portable', folderInMemory(t));
  const store = new CheckpointStore(log);
  const machine = new StoreStateMachine(1);
  const checkpointer = new Checkpointer({
    log,
    store,
    stateMachine: machine,
    groups: 1,
    isSuspended: () => false,
    // The `held_*` options limit the log entries that are kept only for lagging replicas.
    options: { instances_min: 1, bytes_min: 1, retained_instances_max: 3, retained_bytes_max: 2 ** 40 },
    // `chain` is the running checksum of all applied values, which replicas compare to detect divergence.
    group: () => ({ applied_through: INSTANCES, chain: 0, configurations: [INITIAL_CONFIGURATION] }),
  });
  await fill(log, machine, checkpointer);
  trimAll(machine, () => [1]);
  t.is(await checkpointer.run(), 1);
  const record = store.record(GROUP);
  // `first_needed` is the oldest log entry that the state machine rereads after a restore.
  t.true(record !== null && record.first_needed > 10 && record.first_needed < INSTANCES - 5);

  const receiver_log = await open(t, 'portable', folderInMemory(t));
  const receiver_store = new CheckpointStore(receiver_log);
  const receiver_machine = new StoreStateMachine(1);
  let installed = false;
  const wire: [number, Uint8Array][] = [];
  const send = (to: number, _group: number, message: SnapshotMessage): void => {
    wire.push([to, Buffer.concat(encodeSnapshotMessage(message))]);
  };
  const sender = new SnapshotSender(store, send, (_group, error) => t.fail(String(error)));
  const receiver = new SnapshotReceiver({
    store: receiver_store,
    send,
    appliedThrough: () => 0,
    logger: lineLogger((_level, line) => t.fail(line)),
    // `own_through` is the last instance that the replica applied itself, rather than received in a checkpoint.
    prepare: async () => ({ own_through: 0 }),
    cancelInstall: () => false,
    onDiskFull: () => t.fail(),
    onInstalled: () => {
      installed = true;
    },
    onFailure: (error) => t.fail(String(error)),
  });
  sender.offer(2, GROUP, 0);
  await until(
    'the checkpoint is installed and the stream has ended',
    () => {
      for (const [, bytes] of wire.splice(0)) {
        const message = decodeSnapshotMessage(bytes);
        if (message.type === 'snapshot_offer') receiver.onOffer(1, GROUP, message.head, 0);
        else if (message.type === 'snapshot_part') receiver.onPart(1, GROUP, message, 0);
        else sender.onFetch(2, GROUP, message, 0);
      }
      return installed && sender.streams === 0;
    },
    SHORT_POLL_MS,
  );

  const { gap, checkpoint } = await restored(receiver_log, receiver_store, receiver_machine);
  t.deepEqual(gap, { from: record?.first_needed, through: INSTANCES });
  t.deepEqual(checkpoint?.configurations, [INITIAL_CONFIGURATION]);
  if (gap === null) return;
  let batches = 0;
  await new Promise<void>((resolve, reject) => {
    const ask = (from: number, through: number): void => {
      batches += 1;
      log.readRange(GROUP, from, through, LEARN_BYTES_MAX).then((entries) => {
        const learned = entries.map(({ instance, body }) => entryOf(instance, body));
        backfill.onLearn(learned, 0);
      }, reject);
    };
    const writing = { log: receiver_log, group: GROUP, gap, shouldWrite: () => true };
    const backfill = new Backfill({ ...writing, fetch: ask, onDone: resolve, onFailure: reject });
    backfill.tick(0);
  });
  t.true(batches > 2);
  const { core, gap: left } = await restored(receiver_log, receiver_store, receiver_machine);
  t.is(left, null);
  t.is(core.chosen_through, INSTANCES);
  t.deepEqual(receiver_machine.snapshot(GROUP), machine.snapshot(GROUP));
  for (const queue_id of [3, 8]) {
    const [own, other] = [receiver_machine, machine].map((each) => entriesAfter(each.ensureQueue(queue_id).index));
    t.true((own?.length ?? 0) > 0);
    t.deepEqual(own, other);
  }
});
